"""The parts of the Django backend, `dynacache.contrib.django`."""
