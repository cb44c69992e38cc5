import os

import pytest

from dynacache.common.extensions.cores import compiler_count


@pytest.mark.parametrize(
    ("cores", "files", "count"),
    [
        (64, {}, 4),
        (1, {}, 1),
        (64, {"cpu.max": "max 100000\n"}, 4),
        (64, {"cpu.max": "50000 100000\n"}, 1),
        (64, {"cpu/cpu.cfs_quota_us": "200000\n", "cpu/cpu.cfs_period_us": "100000\n"}, 2),
        (3, {"cpu/cpu.cfs_quota_us": "-1\n", "cpu/cpu.cfs_period_us": "100000\n"}, 3),
    ],
)
def test_a_build_keeps_to_the_cores_that_it_may_use(cores, files, count, tmp_path, monkeypatch):
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: range(cores), raising=False)
    (tmp_path / "cpu").mkdir()
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    assert compiler_count(tmp_path) == count
