"""A TCP load balancer on loopback that gives each new connection to the next address in turn."""

import contextlib
import itertools
import selectors
import socket
import threading


@contextlib.contextmanager
def balancer(addresses):
    """Yield the balancer's address. `addresses` may be changed while it runs."""
    stopping, selector = threading.Event(), selectors.DefaultSelector()
    turns = itertools.count()

    def accept():
        near, _ = listener.accept()
        for _ in addresses:
            host, port = addresses[next(turns) % len(addresses)].split(":")
            with contextlib.suppress(OSError):
                far = socket.create_connection((host, int(port)))
                selector.register(near, selectors.EVENT_READ, far)
                selector.register(far, selectors.EVENT_READ, near)
                return
        near.close()

    def relay(source, target):
        with contextlib.suppress(OSError):
            if data := source.recv(1 << 20):
                target.sendall(data)
                return
        for each in (source, target):
            selector.unregister(each)
            each.close()

    def serve():
        while not stopping.is_set():
            for key, _ in selector.select(0.02):
                if key.data is None:
                    accept()
                elif key.fileobj.fileno() >= 0:
                    relay(key.fileobj, key.data)

    with socket.create_server(("127.0.0.1", 0)) as listener, selector:
        selector.register(listener, selectors.EVENT_READ)
        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        try:
            yield f"127.0.0.1:{listener.getsockname()[1]}"
        finally:
            stopping.set()
            thread.join()
            for key in list(selector.get_map().values()):
                key.fileobj.close()
