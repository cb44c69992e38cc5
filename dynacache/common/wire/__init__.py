"""The wire protocol: messages, codec, framing and handshake."""
