"""The caching patterns: cache-aside, read-through, write-through and write-behind.

A pattern does no I/O of its own. Each is a generator of *steps* (`dynacache.client.steps`): send these calls,
call this function, or sleep. ``io/`` performs the steps, in a thread (``blocking.py``) or in a task
(``asynchronous.py``), and supplies a `Runtime` with clocks and background work. So both clients and the simulator run
the same rules.

One cached call
---------------

This is ``get_price(7)``, with ``@cache.cached(ttl=60)`` on the synchronous client. Paths are relative to this package.

1. `Caching` (``decorator.py``) stands in for the function. Its `KeyMaker` (``keys/call_keys.py``) makes the key from
   the function's name and the arguments.
2. A near cache, if there is one, may have the result (``loading/near_hits.py``). Otherwise the client sends one ``GET``
   (`read_of` in ``loading/lookups.py``), which also asks for the key's *lease* if the key is missing. The synchronous
   client sends it without steps (``io/plain_loads.py``), and the async one in `load_steps`.
3. `fresh_result` checks the value's age and shape, and ``results/codec.py`` decodes it. A hit ends here.
4. Otherwise a `Load` (``loading/load.py``) continues from that reply. The key's first owner grants the lease to one
   caller in the cluster. The others poll in `Lookup.run` until there is a value, or the lease is theirs.
5. The holder calls the function, while ``loading/leases.py`` renews the lease in the background.
   ``loading/lifecycle.py`` says when an old result is returned instead, during a refresh or after a failure.
6. `Load.succeed` encodes the result and sends the *fill* (``loading/fills.py``). That is a ``SET`` with a token from
   the miss, so the node refuses it if the key has been written or invalidated since. It also releases the lease.

If the cache is unavailable, the function still runs, and the callers in one process share its result
(``loading/local_loads.py``). ``many`` has one `Load` for each key (``loading/batch_loads.py``), and ``backed_by`` reads
through the same loads (``backing/``).

Database transactions
---------------------

- ``transactions/`` has the rules. A result that was loaded after a write is held until the commit, and invalidations
  are repeated after it.
- ``transactions/savepoints/`` runs a loader inside a savepoint if an old result may hide its error.
- ``transactions/integrations/`` follows the transactions of Django, SQLAlchemy and database drivers.
"""
