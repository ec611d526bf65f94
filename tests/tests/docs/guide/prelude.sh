# Prepares the shell that runs the guide's commands. shell.rs sets REPOSITORY, QUORATE and CHAOS.

# Bash leads its own process group, and exits when the test process closes its input.
trap 'kill -KILL -- -$$' EXIT
set -o pipefail
session=$PWD
export PATH="$session/bin:$PATH:/usr/sbin:/sbin" TMPDIR=$session
# Compressing the Debian package would take longer than all other commands together.
export DPKG_DEB_COMPRESSOR_TYPE=none

# Helpers for `setup` markers.

# start NAME COMMAND...: runs COMMAND in the background, with its output in NAME.log.
start() {
    # Truncate before the fork, or `await_line` could read the log of an earlier command of this name.
    : >"$session/work/$1.log"
    "${@:2}" >"$session/work/$1.log" 2>&1 &
    echo $! >"$session/$1.pid"
}

# stop NAME: kills a command that `start` has started.
stop() {
    local pid
    pid=$(<"$session/$1.pid") && kill -KILL "$pid" && { wait "$pid" || true; }
}

# terminate NAME: like `stop`, but with SIGTERM. Fails unless the command exits with 0.
terminate() {
    local pid
    pid=$(<"$session/$1.pid") && kill -TERM "$pid" && wait "$pid"
}

# await_line NAME TEXT: waits until NAME.log contains TEXT. Fails if the command has exited.
await_line() {
    until grep --quiet "$2" "$session/work/$1.log"; do
        kill -0 "$(<"$session/$1.pid")" || return
        sleep 0.05
    done
}

# Makes `python3` use the packages of ci/install, such as pandas.
use_client_packages() {
    PATH="$(dirname "$QUORATE")/../clients/bin:$PATH"
}

# The cluster of "A cluster on one computer" in docs/reference/by-hand.md.
prepare_lab() {
    echo 'correct horse' | quorate passwd --stdin passwords alice &&
        quorate prepare lab 127.0.0.1 127.0.0.2 127.0.0.3
}

start_lab() {
    local node
    prepare_lab || return
    for node in node-{1,2,3}; do start $node quorate serve --config lab/$node/quorate.toml; done
    for node in node-{1,2,3}; do await_line $node 'cluster ready' || return; done
}

# start_nginx MAIN HTTP: runs nginx with these files in its main and http contexts. It writes only to
# the working directory.
nginx_stream_module=/usr/lib/nginx/modules/ngx_stream_module.so
start_nginx() {
    cat >nginx.conf <<END
load_module $nginx_stream_module;
daemon off;
pid nginx.pid;
events {}
include $1;
http {
    access_log off;
    $(printf '%s_temp_path nginx-temp; ' client_body fastcgi proxy scgi uwsgi)
    include $2;
}
END
    nginx -e stderr -p "$PWD" -c nginx.conf -t && start nginx nginx -e stderr -p "$PWD" -c nginx.conf
}

# Stand-ins. Each fails on any usage that it does not know.

# Builds nothing, and uses the binaries of this test run.
cargo() {
    case "$*" in
    build) mkdir -p target/debug && ln -sf "$QUORATE" "$CHAOS" target/debug/ ;;
    'build --release') mkdir -p target/release && ln -sf "$QUORATE" "$CHAOS" target/release/ ;;
    'build --release --bin quorate') mkdir -p target/release && ln -sf "$QUORATE" target/release/ ;;
    'run --bin chaos -- '*) chaos "${@:5}" ;;
    'build --manifest-path hub/Cargo.toml')
        # The manifest must resolve, and the source must be the one that this test run has compiled.
        command cargo tree --offline --depth 1 "${@:2}" &&
            grep -qxF '[profile.dev.package]' hub/Cargo.toml &&
            diff hub/src/main.rs "$REPOSITORY/tests/tests/docs/hub.rs" &&
            mkdir -p hub/target/debug && ln -s "${CHAOS%/*}/tutorial-hub" hub/target/debug/hub ;;
    'xtask dist')
        GZIP=-1 real-runtime/deploy/archive "$(real-runtime/deploy/debian/build "$QUORATE" target/dist)" &&
            (cd target/dist && sha256sum quorate* >SHA256SUMS) ;;
    *) return 127 ;;
    esac
}

# Changes no owner and installs nothing. ci/deploy installs the package.
sudo() {
    case "$*" in
    'chown -R 10001:10001 '*) test -d "$4" ;;
    'apt install '*) dpkg-deb --contents "$3" | grep usr/bin/quorate ;;
    *) return 127 ;;
    esac
}

# `build` checks that the Containerfile's sources exist. `run` starts a node in the mounted directory,
# without a container, and ignores all flags except `--env`.
# ci/deploy builds the image's last stage and runs it.
docker() {
    local source variables=()
    if [[ $* =~ ^build\ --tag\ quorate\ --file\ ([^ ]+)\ \.$ ]]; then
        test -f "${BASH_REMATCH[1]}" || return
        for source in $(awk '/^COPY [^-]/ { for (i = 2; i < NF; i++) print $i }' "${BASH_REMATCH[1]}"); do
            ls -d "$REPOSITORY/$source" || return
        done
    elif [[ $* =~ ^run\ .*--volume\ (.+):/data\ quorate$ ]]; then
        start container env --chdir "${BASH_REMATCH[1]}" quorate serve --config quorate.toml
        await_line container 'listening mqtts'
    elif [[ $* =~ ^run\ .*--volume\ (.+):/data/quorate.toml:ro\ quorate$ ]]; then
        while (($#)); do [[ $1 == --env ]] && variables+=("$2=${!2}"); shift; done
        start container env -i "${variables[@]}" "$QUORATE" serve --config "${BASH_REMATCH[1]}"
        await_line container 'listening mqtt'
    else
        return 127
    fi
}

# There is no Kubernetes. `apply` checks that the kustomization's files exist, `rollout` that the
# StatefulSet has that name, and `exec` that `quorate` parses the arguments. ci/kubernetes applies the
# manifests to a real API server.
kubectl() {
    case "$*" in
    'apply -k .')
        grep --only-matching -E '^[^#]*' kustomization.yaml |
            grep --only-matching -E '[a-z]+\.(yaml|toml)|secrets/[a-z.-]+' | xargs ls ;;
    'rollout status statefulset/'*) grep --line-regexp "  name: ${3#*/}" statefulset.yaml ;;
    'exec quorate-1 -- quorate '*) "${@:4}" --help ;;
    'exec -i quorate-1 -- quorate '*) "${@:5}" --help ;;
    *) return 127 ;;
    esac
}

ip link set lo up &&
    ip address add 192.0.2.1/24 dev lo &&
    mkdir -p bin work/real-runtime &&
    ln -s "$QUORATE" "$CHAOS" bin/ &&
    cp -r "$REPOSITORY/real-runtime/deploy" work/real-runtime/ &&
    cp "$REPOSITORY/LICENSE" "$REPOSITORY/CHANGELOG.md" work/ &&
    cd work
