FROM gcr.io/oss-fuzz-base/base-builder-rust
# The same address as `main_repo` in project.yaml.
ARG REPOSITORY=""
RUN git clone --depth 1 "${REPOSITORY:?fill in the address of the repository}" "$SRC/nodeseal"
WORKDIR $SRC/nodeseal
COPY build.sh $SRC/
