"""The Redis protocol (RESP), its commands and Lua scripts, without I/O."""
