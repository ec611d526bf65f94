#!/usr/bin/env bash
# One part of a campaign as a Slurm array task. See docs/reference/campaigns.md.
#
#   sbatch --array=1-32 ci/farm/slurm.sh --cluster --seeds 1000000
#   sbatch --array=1-32 ci/farm/slurm.sh compare lab.toml --vary nodes=3,5,9 --seeds 100
#
# Slurm requeues the task after a preemption or a node failure. This script requeues it before the
# time limit, and if chaos is killed. A requeued task resumes from its checkpoints.
#
#SBATCH --job-name=chaos
#SBATCH --cpus-per-task=4
#SBATCH --mem-per-cpu=512M
#SBATCH --output=campaign/%a.log
#SBATCH --open-mode=append
#SBATCH --requeue
#SBATCH --signal=B:USR1@180
set -euo pipefail

part="$SLURM_ARRAY_TASK_ID"
parts="${CHAOS_PARTS:-$SLURM_ARRAY_TASK_COUNT}"
restarts_max="${CHAOS_RESTARTS_MAX:-20}"

# These options exclude checkpoints, or choose their own. Such a part restarts from its first seed.
checkpoints=(--pieces "campaign/$part.pieces")
case " $* " in
*" --until-"* | *" --pieces"* | *" --engine"[\ =][!d]*) checkpoints=() ;;
esac

# An experiment resumes from its result file.
subcommand=run
if [ "${1:-}" = compare ]; then
    subcommand=compare checkpoints=()
    shift
fi

# Slurm sends USR1 before the time limit, and TERM when it cancels or preempts the task.
signal='' pid=''
stop_chaos() { [ -z "$pid" ] || kill -TERM "$pid" 2>/dev/null || true; }
trap 'signal=${signal:-USR1}; stop_chaos' USR1
trap 'signal=TERM; stop_chaos' TERM

target/release/chaos "$subcommand" --batch --jobs "$SLURM_CPUS_PER_TASK" --shard "$part/$parts" \
    --json "campaign/$part.json" ${checkpoints[@]+"${checkpoints[@]}"} "$@" &
pid=$!
[ -z "$signal" ] || stop_chaos
# A trapped signal ends `wait` early. The last `wait` returns the status of chaos.
while kill -0 "$pid" 2>/dev/null; do wait "$pid" || true; done
status=0
wait "$pid" || status=$?

# 0: the part is complete, even if it found violations. 2: a retry would fail in the same way.
if [ "$status" = 0 ] || [ "$status" = 2 ] || [ "$signal" = TERM ]; then
    exit "$status"
elif [ "${SLURM_RESTART_COUNT:-0}" -ge "$restarts_max" ]; then
    echo "part $part/$parts is incomplete after $restarts_max restarts; fix the cause above, or raise CHAOS_RESTARTS_MAX" >&2
else
    scontrol requeue "${SLURM_ARRAY_JOB_ID}_$part"
fi
exit "$status"
