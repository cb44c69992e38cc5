"""A `sitecustomize` module that slows one stage of loading a data directory, which ``SLOW_STAGE`` names."""

SLOW_READS = """
import os, threading, time
def pread(descriptor, count, offset, real=os.pread):
    stage = "loading" if threading.current_thread() is threading.main_thread() else "checking"
    if count == 65536 and os.fstat(descriptor).st_size and stage == os.environ["SLOW_STAGE"]:
        time.sleep(0.3)
    return real(descriptor, count, offset)
os.pread = pread
"""
