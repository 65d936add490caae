# These functions are a guard, which runs in the folder of its hold. pooler.sh describes the whole script.

preparation_limit=18000 # It allows for the caches of all poolers, and for the checks that tidal makes afterwards.
watch_limit=30000       # For this long after a hold, a guard tries to bring the pool to the new primary.
steady_time=500         # It stops earlier once the pool has been there for this long.
short_dns_max_ttl=1

# store FILE TEXT replaces a file at once, because others read it at any time.
store() { print_lines "$2" >"$1.$$" && mv "$1.$$" "$1"; }

state_is() { [ "$(cat state)" = "$1" ]; }

# set_deadline TIME also tells the spare by when this guard must have finished its step.
set_deadline() {
	deadline=$1
	store deadline "$deadline"
}

# The folder is gone if a later hold has replaced this one.
is_wanted() { [ -e state ] && [ ! -e cancel ]; }
has_time() { [ "$(now)" -lt "$deadline" ]; }
may_go_on() { is_wanted && has_time; }

# Before the pause

# shorten_cache waits until the pooler has forgotten the addresses of its target. PgBouncer has no command for that, and
# looks nothing up while it is paused. So the hold would otherwise have to outlast dns_max_ttl.
shorten_cache() {
	dns_max_ttl=$(look_up dns_max_ttl "$settings")
	case $dns_max_ttl in
	0 | 0.* | "$short_dns_max_ttl") ;;
	*) store "../$pid.dns_max_ttl" "$dns_max_ttl" && must "SET dns_max_ttl = '$short_dns_max_ttl'" || return ;;
	esac

	while may_go_on; do
		read_cache || return
		[ "$cached_seconds" != 0 ] || return 0
		sleep 0.2 9>&-
	done
}

# restore_cache keeps a value that somebody has set meanwhile. The saved value lies outside the folder, so that a later
# hold restores it if this one cannot.
restore_cache() {
	[ -e state ] && saved_ttl=$(cat "../$pid.dns_max_ttl") || return 0
	settings=$(show CONFIG key value) || return

	if [ "$(look_up dns_max_ttl "$settings")" = $short_dns_max_ttl ]; then
		must "SET dns_max_ttl = '$saved_ttl'" || return
	fi
	rm "../$pid.dns_max_ttl"
}

has_spare() { [ -e spare.pid ] && kill -0 "$(cat spare.pid)"; }

prepare() {
	read_target || return
	if ! has_session; then
		echo 'the guard has lost its connection to the console' >&2
		return 1
	fi
	if target_is_name; then shorten_cache || return; fi

	while may_go_on && [ ! -e spare.pid ] && [ ! -e failure ]; do sleep 0.02 9>&-; done
	[ ! -e failure ]
}

# The pause

# resume OUTCOME falls back on a signal, which needs no connection but has no answer.
resume() {
	outcome=$1

	# A guard that was frozen may wake up during a later hold, which is not its to end.
	if [ ! -e state ] && [ -e "$holds/$pid/state" ]; then return; fi

	if ! answer=$(console RESUME); then
		case $outcome:$answer in
		routed:*'not paused'*) outcome=lifted ;;
		*'not paused'*) ;;
		*)
			# The pid may belong to another program by now.
			grep -qx pgbouncer "/proc/$pid/comm" && kill -s USR2 "$pid"
			store signalled yes
			;;
		esac
	fi

	store resumed "$(now)"
	store state "$outcome"
}

# judge_drain prints held, busy or unanswered. It leaves the pooler's connections to the server in the file `servers`.
judge_drain() {
	if ! must 'SHOW SERVERS' >servers 2>failure || ! states=$(pick_columns state <servers 2>failure); then
		echo unanswered
	elif print_lines "$states" | grep -qx active; then
		echo busy
	elif unknown_state=$(print_lines "$states" | grep -m 1 -vxE '(idle|used|tested|new|active_cancel|being_canceled)?'); then
		store failure "a connection has the state $unknown_state, which tidal does not know"
		echo unanswered
	else
		echo held
	fi
}

# PAUSE blocks its connection until the last transaction has ended, so it takes one of its own. That psql keeps the lock,
# so that no spare guard resumes before it.
pause() {
	began=$(now)
	store began "$began"
	set_deadline $((began + limit - 50)) # RESUME needs some time too.
	store state pausing
	answer=$(ask_on_new_connection "$drain_limit" PAUSE)
	code_of_pause=$?
	now >drained

	# After a refusal, any pause is that of somebody else, and must not be lifted.
	if print_lines "$answer" | says_already_paused; then
		store state failed
		return
	fi
	if print_lines "$answer" | grep -q '^ERROR:'; then
		store failure "PAUSE has failed: $answer"
		store state unanswered
		return
	fi

	# PgBouncer 1.18 can answer at once after an earlier WAIT_CLOSE, so only its list of connections counts.
	drain=$(judge_drain)
	while [ "$drain" = busy ] && [ $code_of_pause = 0 ] && [ "$(now)" -lt $((began + drain_limit)) ]; do
		sleep 0.05 9>&-
		now >drained
		drain=$(judge_drain)
	done

	if [ "$drain" != held ]; then
		resume "$drain"
	elif [ $code_of_pause != 0 ]; then
		store failure "PAUSE has failed: ${answer:-no answer in time}"
		resume unanswered
	else
		store state held
	fi
}

# pause_on_order pauses once tidal says so, and only while another guard can take over.
pause_on_order() {
	if ! prepare >/dev/null 2>errors; then
		cat errors >>failure
		store state unanswered
		return
	fi

	if may_go_on; then store state ready; fi
	while may_go_on && [ ! -e order ]; do sleep 0.03 9>&-; done
	if may_go_on && state_is ready && has_spare; then pause; fi
}

# send_scout TIME logs in once at the target, in the background. A login that begins before the route has moved can hang
# for seconds, as long as a balancer retries the former primary, so the guard does not wait for it.
send_scout() {
	{ [ "$(judge_server '')" = followed ] && [ ! -e sighted ] && echo "$1" >sighted; } 6>&- 7<&- 9>&- &
	scouts="$scouts $!"
}

# await_sighting COUNT waits for up to so many fiftieths of a second until a scout has reached a new primary.
await_sighting() {
	remaining_pauses=$1
	until [ -s sighted ]; do
		[ $((remaining_pauses -= 1)) -ge 0 ] || return
		sleep 0.02 9>&-
	done
}

# await_new_primary fails at the deadline, and if the hold was cancelled or replaced. It leaves in the file `astray` the
# start of the last look before the one that has succeeded. From then on, the clients wait for tidal alone.
await_new_primary() {
	read -r began <began
	previous_look=$(now)
	while may_go_on; do
		# The pooler's target may change at any time. If it is unknown, no earlier sighting counts.
		if ! read_target; then
			rm -f sighted
			sleep 0.1 9>&-
			continue
		fi

		this_look=$(now)
		[ -s sighted ] || send_scout "$previous_look"
		previous_look=$this_look

		# Looks take processor time from a PostgreSQL on the same machine, and so would prolong a switchover that is slow
		# already. The time between two is therefore a 25th of the hold so far, from 0.06 s up to 1 s.
		pauses=$(((this_look - began) / 50))
		if await_sighting $((pauses < 3 ? 3 : pauses > 50 ? 50 : pauses)); then
			mv sighted astray
			leads_to_new_primary && return
			previous_look=$(now)
		fi
	done
	return 1
}

end_hold() {
	case $(cat state) in
	starting | ready) store state cancelled ;;
	pausing) resume cancelled ;;
	held)
		if await_new_primary; then
			resume routed
		elif is_wanted; then
			resume overdue
		else
			resume cancelled
		fi
		;;
	esac
}

# After the pause

renew_connections() {
	until console RECONNECT; do
		may_go_on || return
		sleep 1 9>&-
	done
}

# watch_pool goes on until the pooler's own connections have been on the new primary for some seconds. The pooler may ask
# another name server than the guard, and a name can fall back to its former address.
watch_pool() {
	good_since= good_verdict=followed
	while may_go_on; do
		verdict=$(judge_pool)
		if [ "$verdict" = astray ]; then
			console RECONNECT
			good_verdict=renewed
		fi

		if [ "$verdict" = followed ]; then
			good_since=${good_since:-$(now)}
			store pool $good_verdict
			[ "$(now)" -lt $((good_since + steady_time)) ] || return 0
		else
			good_since=
			store pool "$verdict"
		fi
		sleep 0.5 9>&-
	done
}

# A pooler that was resumed before its target had changed may have connected to the former primary, which takes no writes.
follow_primary() {
	case $(cat state) in routed | lifted | overdue | reconnected) ;; *) return ;; esac
	set_deadline $(($(cat began) + limit + watch_limit))

	case $(cat state) in
	lifted) renew_connections || return ;;
	overdue) await_new_primary && renew_connections && store state reconnected || return ;;
	esac
	watch_pool
}

# await_turn is the life of the spare. A guard that is frozen keeps the lock, so the spare also goes on once that guard is
# late.
await_turn() {
	if console 'SHOW VERSION' && has_session; then
		store spare.pid $$
	elif state_is starting; then
		store failure 'the spare guard cannot keep a connection to the console'
	fi

	until flock -w 0.5 9; do
		[ -e state ] && [ "$(now)" -lt $(($(cat deadline) + 100)) ] || return 0
	done
}

guard() {
	trap : HUP INT PIPE TERM
	open_session

	exec 9>>lock
	is_spare=
	flock -n 9 || is_spare=yes
	if [ -n "$is_spare" ]; then await_turn; fi
	[ -e state ] && [ ! -e finished ] || return

	store guard.pid $$
	read -r deadline <deadline
	if [ -z "$is_spare" ] && state_is starting; then pause_on_order; fi
	end_hold
	follow_primary
	restore_cache
	: >finished
	[ -z "$scouts" ] || wait $scouts
}
