# This script looks at a PgBouncer, or holds its clients during a switchover. It runs as root on the pooler's machine,
# after the functions of pooler_console.sh, pooler_target.sh and pooler_guard.sh. The first line of its input is the
# password with which it logs in to the pooler's target.
#
# PgBouncer's PAUSE has no time limit, and outlives the connection that has sent it. So tidal never sends it itself.
# Each process of the pooler gets two detached guards instead. One pauses and resumes it, and the other takes over if
# the first is killed. The files `state` and `pool` in their folder say how far they are, and pooler.go lists the values.
#
# All times are in hundredths of a second since the boot, because the clock may step.
source=$1 action=$2 port=$3 database=$4 login=$5 former_primary=$6 drain_limit=$7 limit=$8 patience=$9
holds=/run/tidal-hold
tab=$(printf '\t')
session= has_tls_of_pooler= scouts=

# psql must read no files of root, which PgBouncer's user cannot open.
export HOME=/nonexistent LC_ALL=C PGAPPNAME=tidal PGCONNECT_TIMEOUT=2
cd / || exit 2

# Debian's /usr/bin/psql is a Perl script, which takes several times as long to start as the program that it calls.
for folder in /usr/lib/postgresql/1[1-9]/bin /usr/lib/postgresql/[2-9][0-9]/bin; do PATH=$folder:$PATH; done

# systemd may kill all processes of a login when it ends, unless they are in a scope of their own.
launch_guard() {
	scope='systemd-run --quiet --scope --collect --description=tidal-hold'
	{ [ -d /run/systemd/system ] && $scope true 2>/dev/null; } || scope=

	# systemd may expand variables in arguments, so the script travels in the environment.
	TIDAL_SCRIPT=$source setsid $scope sh "$holds/$pid/guard" guard "$port" "$database" "$login" "$former_primary" \
		"$drain_limit" "$limit" 0 "$pid" "$socket" </dev/null >/dev/null 2>&1 8>&- &
}

# The actions, each for one process

read_file_of_hold() { cat "$holds/$pid/$1" 2>/dev/null; }
has_guard() { [ -e "$holds/$pid/lock" ] && ! flock -n "$holds/$pid/lock" true; }
is_running() { case $(read_file_of_hold state) in starting | ready | pausing | held) ;; *) return 1 ;; esac; }
is_about_to_hold() { case $(read_file_of_hold state) in starting | ready | pausing) ;; *) return 1 ;; esac; }
is_holding() { [ -e "$holds/$pid/order" ] && is_running; }

# Several clusters can share a pooler, and the roll of one must not steer the guards of another.
is_own_hold() { [ "$(read_file_of_hold owner)" = "$former_primary $database" ]; }

print_heading() { print_lines '== process' "$(stat -c %U "/proc/$pid")" "$socket" "$pid"; }

print_pause() {
	echo '== guarded'
	if is_holding && has_guard; then echo yes; fi
	echo '== paused'
	print_whether_paused
}

print_everything() {
	print_pause && read_target || return
	echo '== target'
	ask_target 500 4 '' '' 2>&1

	read_target || return
	for name in databases pools servers config dns_hosts; do
		echo "== $name"
		must "SHOW $name" || return
	done

	echo '== file_limit'
	awk '/^Max open files/ { print $4 }' "/proc/$pid/limits"
	echo '== own_timeouts'
	print_own_timeouts
}

# report FUNCTION adds the errors of a function that fails to its output, so that no missing answer passes for a good one.
report() {
	if ! { failure=$("$1" 2>&1 >&3); } 3>&1; then
		print_lines '== failure' "${failure:-a command has failed}"
	fi
}

report_pause() { report print_pause; }
report_everything() { report print_everything; }

start_guards() {
	if is_holding && has_guard; then
		echo 'another hold is running' >&2
		exit 2
	fi

	# The guards of an earlier hold end when their folder is gone. They may write to it until then, so it is moved first.
	if [ -e "$holds/$pid" ]; then mv "$holds/$pid" "$holds/$pid.$$.old" || exit 2; fi
	mkdir "$holds/$pid" || exit 2
	rm -rf "${holds:?}"/*.old 2>/dev/null

	echo 'set -- "$TIDAL_SCRIPT" "$@"; eval "$1"' >"$holds/$pid/guard"
	print_lines "$former_primary $database" >"$holds/$pid/owner"
	echo $(($(now) + preparation_limit)) >"$holds/$pid/deadline"
	echo starting >"$holds/$pid/state"
	launch_guard
	launch_guard
}

order_pause() { if is_own_hold; then : >"$holds/$pid/order"; fi; }
order_end() { if is_own_hold && is_running; then : >"$holds/$pid/cancel"; fi; }

print_hold() {
	is_own_hold || return 0
	(cd "$holds/$pid" && for file in state began drained astray resumed servers signalled pool failure; do
		echo "== $file"
		[ ! -e $file ] || while IFS= read -r line; do print_lines "$line"; done <$file
	done)
	print_lines '== reported' "$(now)"
}

has_patience() { [ "$(now)" -lt "$give_up_at" ]; }

await_readiness() {
	while [ "$(read_file_of_hold state)" = starting ] && has_patience; do sleep 0.05; done
	print_hold
}

await_pause() {
	while is_own_hold && is_about_to_hold && has_patience; do sleep 0.01; done
	print_hold
}

# A guard that has resumed at the limit may wait for minutes, so only the pools of the others are awaited.
pool_is_in_doubt() {
	case $(read_file_of_hold state) in routed | lifted) ;; *) return 1 ;; esac
	case $(read_file_of_hold pool) in followed | renewed) return 1 ;; esac
	[ ! -e "$holds/$pid/finished" ]
}

await_end() {
	while is_own_hold && { is_running || pool_is_in_doubt; } && has_patience; do
		has_guard || launch_guard
		sleep 0.2
	done
	print_hold
}

# for_each_process FUNCTION...
for_each_process() {
	while read -r listed_pid listed_socket; do
		[ -n "$listed_socket" ] || { echo "its process $listed_pid has no Unix socket; set unix_socket_dir" >&2; exit 2; }
		choose_process "$listed_pid" "$listed_socket"
		for step; do "$step"; done
	done <<-END
		$processes
	END
}

# for_each_process_alone FUNCTION keeps the actions of other rolls out meanwhile.
for_each_process_alone() {
	mkdir -p "$holds" && exec 8>"$holds/lock" && flock -w 5 8 || exit 2
	for_each_process "$1"
	exec 8>&-
}

# All clients wait for these two actions, so on a busy machine they must not wait for a processor themselves.
case $action in guard | hold) renice -n -10 -p $$ >/dev/null 2>&1 ;; esac

if [ "$action" = guard ]; then
	choose_process "${10}" "${11}"
	cd "$holds/$pid" && guard
	exit
fi

read -r PGPASSWORD
export PGPASSWORD
give_up_at=$(($(now) + patience))

for program in psql setpriv setsid flock timeout mkfifo getent; do
	command -v $program >/dev/null || { echo "its machine lacks the program $program" >&2; exit 2; }
done
processes=$(list_processes)
[ -n "$processes" ] || { echo "no PgBouncer listens on port $port of its machine" >&2; exit 2; }

case $action in
state) for_each_process print_heading report_pause ;;
look) for_each_process print_heading report_everything ;;
prepare)
	for_each_process_alone start_guards
	for_each_process print_heading await_readiness
	;;
hold)
	for_each_process_alone order_pause
	for_each_process print_heading await_pause
	;;
cancel)
	for_each_process order_end
	for_each_process print_heading await_end
	;;
await) for_each_process print_heading await_end ;;
esac
exit 10
