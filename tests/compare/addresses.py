"""What the operator and the application must agree on."""

NODES = range(3)
NATIVE_PORT = 7400
REDIS_PORT = 6379
HTTP_PORT = 8080
SECRET = "the-secret-of-the-comparison"
