"""Operations on many keys: multi-key requests, bulk writes and atomic batches."""
