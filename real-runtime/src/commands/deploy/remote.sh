# shellcheck shell=sh
# The steps that `quorate deploy` and its relatives run on a host, as root. session.rs sends this file once, and then
# one request for each step.
#
# A step runs to its end even if the connection is lost, and can be repeated. Secrets arrive only on standard input,
# and are kept only in `work`, which is in memory.
#
# Use only POSIX utilities, `sync` and the programs of systemd. Put anything else into host_step.rs.

export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin LC_ALL=C
unset QUORATE_CONNECTION
umask 077
work=/run/quorate-deploy
locks=/run/quorate-deploy.locks
state=/var/lib/quorate

unit() {
    systemctl show --value --property "$1" quorate.service
}

# Finds the program and the configuration of the service, which may have been installed by hand.
locate() {
    argv=$(unit ExecStart 2>/dev/null | sed -n 's/.*argv\[\]=\([^;]*\) ;.*/\1/p')
    program=${argv%% *}
    program=${program:-/usr/bin/quorate}
    config=$(printf %s "$argv" | sed -n 's/.*--config[ =]\([^ ]*\).*/\1/p')
    config=${config:-/etc/quorate/quorate.toml}
    staged=$(dirname "$program")/.quorate-staged
    staged_config=$(dirname "$config")/.quorate-staged.toml
    directory=$(unit WorkingDirectory 2>/dev/null | sed 's/^[-!]//')
    cd "${directory:-/}" 2>/dev/null || cd / || exit
}

as_service() {
    user=$(unit User)
    systemd-run --quiet --scope --uid "${user:-root}" -- "$@"
}

# Creates a directory for a user, with a mode.
make_directory() {
    mkdir -p "$3"
    chown "$(id -u "$1"):$(id -g "$1")" "$3"
    chmod "$2" "$3"
}

checksum() {
    cksum <"$1" | awk '{ print $1, $2 }'
}

has_host_steps() {
    "$1" host-step --help >/dev/null 2>&1
}

# Becomes `quorate host-step`, of the new program or else of the installed one.
host_step() {
    for file in "$staged" "$program"; do
        if has_host_steps "$file"; then exec "$file" host-step "$@"; fi
    done
    echo "the program of --binary is older than this one; run the command with that program" >&2
    exit 1
}

free_kib() {
    path=$1
    while [ ! -e "$path" ]; do path=$(dirname "$path"); done
    df -Pk "$path" | awk 'NR == 2 { print $4 }'
}

# Prints the facts about this host as TOML.
facts() {
    echo "processor = '$(uname -m)'"
    echo "bits = $(getconf LONG_BIT)"
    echo "c_library = '$(getconf GNU_LIBC_VERSION 2>/dev/null)'"
    echo "memory_kib = $(awk '/^MemTotal:/ { print $2 }' /proc/meminfo)"
    echo "data_free_kib = $(free_kib "$state")"
    echo "program_free_kib = $(free_kib "$(dirname "$program")")"
    echo "program = '$program'"
    echo "config_path = '$config'"
    [ -z "$argv" ] || echo "has_service = true"
    [ ! -e /run/quorate-rebooting ] || echo "is_rebooting = true"
    [ ! -e "$state-joining" ] || echo "is_joining = true"
    [ ! -f "$program" ] || echo "installed = '$(checksum "$program")'"
    [ ! -f "$program" ] || echo "version = '$("$program" --version)'"
    ! has_host_steps "$program" || echo "has_host_steps = true"
    pid=$(unit MainPID)
    [ "$pid" = 0 ] || echo "running = '$(checksum "/proc/$pid/exe")'"
    # The releases before c8cb122c do not know this command.
    for file in "$program" "/proc/$pid/exe"; do
        if "$file" archive --help 2>&1 | grep -q 'unrecognized subcommand'; then echo "is_outdated = true" && break; fi
    done
    for data in "$state"/node-* "$state/data"; do
        if [ -n "$(ls -A "$data" 2>/dev/null)" ]; then echo "data_directory = '$data'" && break; fi
    done
}

time_s() {
    date +%s
}

# Resolves a path as the configuration does.
beside_config() {
    case $1 in
    /*) echo "$1" ;;
    *) echo "$(dirname "$config")/$1" ;;
    esac
}

# Prints the configuration or a file that it names, or nothing.
read_beside_config() {
    file=$(beside_config "${1:-$(basename "$config")}")
    [ ! -e "$file" ] || cat "$file"
}

# Prints the contents of the standalone node that the package has started, as JSON.
default_node_contents() {
    [ -n "$(find "$state" ! -path "$state" -prune -type f 2>/dev/null)" ] || return 0
    if [ "$(unit MainPID)" = 0 ]; then set -- --data "$state"; else set -- --config "$config"; fi
    { "$program" backup --json "$@" - >/dev/null; } 2>&1 | tail -n 1
}

# Listens on the given addresses in place of a node, until `stop_listening`.
listen() {
    mkfifo "$work/ports"
    host_step listen "$@" </dev/null >"$work/ports" 2>&1 &
    echo $! >"$work/listener"
    read -r answer <"$work/ports"
    rm "$work/ports"
    [ "$answer" = listening ] || { echo "$answer" >&2 && return 1; }
}

stop_listening() {
    [ -e "$work/listener" ] || return 0
    kill "$(cat "$work/listener")" 2>/dev/null || true
    rm "$work/listener"
}

# Stores standard input as the new program, and prints its version.
stage() {
    cat >"$staged"
    [ "$(checksum "$staged")" = "$1" ] || { echo "the copy is incomplete" >&2 && return 1; }
    chmod 755 "$staged"
    "$staged" --version
}

# Checks a program with a configuration, unless the installed ones fail the check too. They do if they need the
# environment of the service.
check_change() {
    if as_service "$program" check "$config" >/dev/null 2>&1; then as_service "$1" check "$2"; fi
}

check_staged() {
    check_change "$staged" "$config"
}

# For `check`, a missing address is only a warning, because a host may get it later.
check_config() {
    check_change "$program" "$staged_config" >"$work/check"
    ! grep 'cannot listen on' "$work/check" >&2
}

# Stores standard input as a file for a later step.
put() {
    mkdir -p "$work/$1"
    cat >"$work/$1/$2"
}

activate_staged() {
    [ -e "$staged" ] || return 0
    sync "$staged"
    mv -f "$staged" "$program"
}

# Writes standard input to a new file with the owner and the mode of an existing one.
write_like() {
    cp -p "$1" "$work/file"
    cat >"$work/file"
    mv -f "$work/file" "$2"
    sync "$2"
}

stage_config() {
    write_like "$config" "$staged_config"
}

activate_config() {
    mv -f "$staged_config" "$config"
    sync
}

# The previous file stays until the node runs with the new one.
change_config() {
    ln -f "$config" "$config.previous"
    activate_config
}

forget_previous_config() {
    rm -f "$config.previous"
}

roll_back_config() {
    [ -e "$config.previous" ] || { echo "this command has not changed $config" >&2 && return 1; }
    mv -f "$config.previous" "$config"
    start restart
}

# Replaces the given certificate and key with the files in `renewed`.
replace_certificate() {
    certificate=$(beside_config "$1") key=$(beside_config "$2")
    write_like "$certificate" "$certificate.new" <"$work/renewed/certificate"
    write_like "$key" "$key.new" <"$work/renewed/key"
    mv -f "$key.new" "$key"
    mv -f "$certificate.new" "$certificate"
    sync
}

# Installs the program, the user and the units, except those that the package has installed.
install_service() {
    id quorate >/dev/null 2>&1 || systemd-sysusers --inline "u quorate - - $state"
    make_directory quorate 700 "$state"
    make_directory quorate 750 /etc/quorate
    activate_staged
    for file in "$work"/units/*; do
        systemctl cat "${file##*/}" >/dev/null 2>&1 || (umask 022 && cat "$file" >"/etc/systemd/system/${file##*/}")
    done
    systemctl daemon-reload
}

# Installs the service with the node's directory, by default the one that `put` has filled, and removes that.
install_node() {
    node=${1:-$work/node}
    install_service
    (host_step serve-both-versions "$node/quorate.toml")
    "$program" install --update "$node"
    sync
    rm -r "$node"
}

# Prints the last problems of the service.
print_log() {
    journalctl --unit quorate --since -2min --output cat --no-pager |
        grep -E -v '  INFO |  WARN |^St|^Failed to start|^listening |^dashboard |^cluster ready|Deactivated|Consumed' |
        tail -n 3
    echo "(see 'sudo journalctl --unit quorate' there)"
}

# Runs `systemctl start` or `systemctl restart`.
start() {
    systemctl reset-failed quorate 2>/dev/null || true
    systemctl "$1" quorate 2>/dev/null || { echo "the service does not start:" && print_log && return 1; } >&2
}

enable_node() {
    systemctl --quiet enable quorate quorate-backup.timer
    start "$1"
    systemctl start quorate-backup.timer
    sync
}

# Joins with the token on standard input, and starts the node with the options in `common`. The folder outlives a
# failure only if the cluster may already know the new node's ID.
join() {
    folder=$state-joining
    activate_staged
    if [ ! -e "$folder/quorate.toml" ] && ! "$program" join --no-serve --folder "$folder" "$@" -; then
        [ -e "$folder/quorate.toml.asked" ] || rm -rf "$folder"
        return 1
    fi
    (host_step set-options "$folder/quorate.toml" "$work/common/options.toml")
    install_node "$folder"
    enable_node restart
}

# Gives the installed node a new ID and an empty log, and starts it.
replace_in_place() {
    systemctl stop quorate
    as_service "$program" join --no-serve --config "$config" --replace "$1"
    start start
}

# Runs an administrative command of the installed program.
admin() {
    "$program" "$@" --config "$config"
}

take_backup() {
    [ -d "$state-backups" ] || make_directory "$(unit User)" 700 "$state-backups"
    # The daily backups' copy of the archive is updated, which needs little space. No other copy is begun.
    archive=
    if ls "$state-backups"/archive-*.db >/dev/null 2>&1; then
        archive=--archive
    elif "$program" backup --help | grep -q -e --no-archive; then
        archive=--no-archive
    fi
    as_service "$program" backup --config "$config" ${archive:+"$archive"} "$state-backups/$1" >/dev/null
    echo "$state-backups/$1"
}

# After a failed backup, `systemctl start` would wait an hour for the scheduled retry.
run_backup_service() {
    systemctl restart quorate-backup 2>/dev/null ||
        { journalctl --unit quorate-backup --lines 5 --output cat --no-pager >&2 && return 1; }
}

# Stores standard input as a file of a backup, and prints its path.
put_backup() {
    mkdir -p "$state/restoring"
    cat >"$state/restoring/$1"
    echo "$state/restoring/$1"
}

# Runs an administrative command that loads such a file, which takes long.
load() {
    admin "$@"
}

remove_backup() {
    rm -rf "$state/restoring"
}

upgrade() {
    [ ! -e "$staged" ] || ln -f "$program" "$program.previous"
    activate_staged
    start restart
}

# Restarts the node with its previous program. If that refuses the data, the new program stays installed.
roll_back() {
    [ -e "$program.previous" ] || { echo "the previous program is missing" >&2 && return 1; }
    ln -f "$program" "$staged.failed"
    cp -p "$program.previous" "$staged"
    activate_staged
    if ! start restart; then
        mv -f "$staged.failed" "$program"
        systemctl restart --no-block quorate
        return 1
    fi
}

# The separate stop shows other runs at once that the node is gone.
reboot_host() {
    systemctl stop quorate
    touch /run/quorate-rebooting
    systemctl reboot || { rm /run/quorate-rebooting && start start && return 1; }
}

clean_up() {
    locate
    stop_listening
    remove_backup
    rm -rf "$work" "$staged" "$staged.failed" "$staged_config"
}

# Each run registers its process ID, and has the lock if no other registered process exists.
lock() {
    mkdir -p "$locks"
    : >"$locks/$$"
    for other in "$locks"/*; do
        if [ "$other" != "$locks/$$" ] && kill -0 "${other##*/}" 2>/dev/null; then
            rm "$locks/$$"
            return 1
        fi
    done
}

refuse() {
    echo "quorate-refused $1"
    exit
}

# Each request is a line with the size of its input and a command, followed by the input. Each result is a line with
# the exit status and the sizes of the output and the errors, followed by both.
serve() {
    [ -d /run/systemd/system ] || refuse "it does not run systemd"
    attempts=10
    until lock; do
        [ $((attempts -= 1)) != 0 ] ||
            refuse "another run is changing this host, or two names mean the same host; try again when it has ended"
        sleep 1
    done
    trap 'clean_up; rm "$locks/$$"' EXIT
    trap 'exit 1' HUP INT PIPE TERM
    clean_up
    mkdir "$work"
    echo quorate-ready
    while read -r bytes request; do
        head -c "$bytes" | {
            (
                locate
                set -e
                eval "$request"
            ) >"$work/output" 2>"$work/errors"
            echo $? >"$work/status"
            cat >/dev/null
        }
        echo "quorate-result $(cat "$work/status") $(wc -c <"$work/output") $(wc -c <"$work/errors")"
        cat "$work/output" "$work/errors"
    done
}

serve
