"""What loads, invalidations and sets do inside the application's database transactions."""
