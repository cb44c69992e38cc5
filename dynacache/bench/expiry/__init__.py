"""The cost and promptness of mass expiry."""
