# This script stops or continues the startup process of a PostgreSQL. It runs as root on that server's machine.
action=$1 pid=$2 limit_in_seconds=$3

# A server in a container tells an id that means another process here.
if ! tr '\0' ' ' <"/proc/$pid/cmdline" | grep -q '^postgres: .*startup'; then
	echo "the process $pid of its machine is not PostgreSQL's startup process"
	exit 2
fi

if [ "$action" = continue ]; then
	kill -s CONT "$pid" || exit 2
	exit 10
fi

# The guard stops the process itself, so that nothing is stopped unless a guard runs. It works in the data folder of that
# process, where postmaster.pid says when the shutdown has begun. No client can commit a moment later.
guard='
trap : HUP INT PIPE TERM
cd "/proc/$stopped_pid/cwd" && kill -s STOP "$stopped_pid" || exit
timeout "$limit_in_seconds" sh -c "while [ -e postmaster.pid ] && ! grep -q ^stopping postmaster.pid; do sleep 0.05; done"
sleep 0.2
kill -s CONT "$stopped_pid"'

# systemd may kill all processes of a login when it ends, unless they are in a scope of their own. It may also expand
# variables in arguments, so the guard travels in the environment.
scope='systemd-run --quiet --scope --collect --description=tidal-return'
{ [ -d /run/systemd/system ] && $scope true 2>/dev/null; } || scope=
guard=$guard stopped_pid=$pid limit_in_seconds=$limit_in_seconds setsid $scope sh -c 'printenv guard | sh' </dev/null >/dev/null 2>&1 &

remaining_looks=100
until grep -q '^State:.*stopped' "/proc/$pid/status"; do
	if [ $((remaining_looks -= 1)) = 0 ]; then
		echo "PostgreSQL's startup process does not stop"
		exit 2
	fi
	sleep 0.05
done
exit 10
