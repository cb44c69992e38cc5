# From the project's root: docker build -f docs/deploy/Dockerfile -t dynacache:0.17.0 .
FROM python:3.11-slim AS build
RUN apt-get update && apt-get install --yes --no-install-recommends gcc libc6-dev
# Fail instead of falling back to pure Python.
ENV DYNACACHE_COMPILED=1
WORKDIR /source
COPY pyproject.toml hatch_build.py README.md LICENSE .ci/constraints.txt ./
COPY dynacache dynacache
COPY sim sim
RUN python -m venv /opt/dynacache && /opt/dynacache/bin/pip install --no-cache-dir --constraint constraints.txt '.[s3]'

FROM python:3.11-slim
COPY --from=build /opt/dynacache /opt/dynacache
# Bytecode that is checked by the time of its source is stale wherever a builder changes file times. The base image has
# none for the standard library, and the node's user cannot write any.
RUN python -m compileall -q -f --invalidation-mode checked-hash -x '/tests?/' \
    /opt/dynacache/lib "$(python -c 'import sysconfig; print(sysconfig.get_path("stdlib"))')"
RUN install --directory --owner 10001 --group 10001 /var/lib/dynacache
ENV PATH=/opt/dynacache/bin:$PATH
USER 10001:10001
EXPOSE 7400/tcp 7400/udp 8080/tcp
ENTRYPOINT ["dynacache"]
CMD ["--help"]
