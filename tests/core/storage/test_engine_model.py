"""The engine against a plain model: a dictionary, expiry, a limit, and what eviction may take."""

import pytest
from hypothesis import settings

from tests.core.storage.engine_model import AgainstModel

TestAgainstModel = pytest.mark.slow(AgainstModel.TestCase)
TestAgainstModel.settings = settings(max_examples=120, stateful_step_count=60, deadline=None)
