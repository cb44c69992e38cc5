"""The client. Everything outside `dynacache.client.io` is free of I/O and also runs in the simulator.

Some platforms need care:

- *Snapshots.* Some serverless platforms resume many copies of one process. Each copy has its own operation ids, leases
  and locks, provided that the platform reseeds ``os.urandom``. The first call on a connection from before the snapshot
  can time out, so prefer ``lazy=True``.
- *Subinterpreters.* Plain calls, locks, cached functions and the Django backend work in any number of them. In an
  ``InterpreterPoolExecutor``, close the client before the interpreter ends. Collections, ``memory://`` and increments
  inside tracked database transactions load extensions that only one interpreter of a process can use.
- *Free-threaded Python.* The client does not turn the GIL on, unless ``DYNACACHE_COMPILED=1`` is set. Sharing a client
  between threads is tested only with the GIL, which ``PYTHON_GIL=1`` turns on.
"""
