"""The cost of metrics, scraping and an open dashboard."""
