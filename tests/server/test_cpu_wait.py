"""Reading the time that a thread has waited for a CPU."""

from dynacache.server.cpu_wait import CpuWait


def test_the_last_total_stands_while_the_statistics_cannot_be_read(tmp_path):
    wait = CpuWait(tmp_path / "schedstat")
    assert wait.total_s() == 0
    wait.path.write_text("7000000000 1500000000 12\n")
    assert wait.total_s() == 1.5
    wait.path.write_text("")
    assert wait.total_s() == 1.5
