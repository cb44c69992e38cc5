"""`dynacache bench --strong`: strong namespaces beside quorum writes and etcd."""
