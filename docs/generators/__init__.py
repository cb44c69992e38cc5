"""The parts of ``docs.generate`` that describe the wire protocol, and the text functions that all parts use."""
