"""Lua scripts: the interpreter, its sandbox and libraries, and a node's script cache."""
