"""The optional build: compiles a few modules with Cython, and loads them in place of their source.

A *typed module* is ordinary Python with a ``.pxd`` file of C types (``modules.TYPED_MODULES``). These rules apply:

- Annotate a field in the class, and declare it in the ``.pxd`` file. Python code outside the typed modules can read
  only ``readonly`` and ``public`` fields, and cannot call ``cdef`` methods.
- Sizes and counts are ``int64_t``. Expiries and 64-bit hashes are ``uint64_t``. The memory limit and the current time
  stay Python integers. Arithmetic that overflows raises OverflowError, but an assignment between C types is not
  checked.
- Leave a record untyped, because a large collection is a subclass of ``bytes``.
- A constant that the ``.pxd`` file declares cannot be imported from that module.
- On a hot path, use ``read_bytes``, ``number_at`` and their like from ``storage.primitives``. A slice or an item of an
  ``array`` creates temporary objects even when it is compiled.
- Call a function of another typed module through its module, as in ``primitives.key_hash(key)``, or ``cimport`` its
  name in the ``.pxd`` file.
- Write ``from ... cimport ...`` at the top level. ``just build`` follows those statements, so a changed ``.py`` file
  rebuilds one module, and a changed ``.pxd`` file rebuilds the modules that depend on it.
- The methods of a compiled class cannot be replaced, and a profiler does not count their calls. A test that needs
  either uses ``tests.builds.in_pure_build``. A planted bug that replaces one runs in a process of the pure build
  automatically.
"""
