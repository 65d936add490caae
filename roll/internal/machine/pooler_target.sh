# These functions find out to which server a PgBouncer leads. pooler.sh describes the whole script.

# The guard connects as the pooler does, because the server may demand the pooler's certificate.
use_tls_of_pooler() {
	settings=$(show CONFIG key value) || return

	while IFS='|' read -r key value; do
		case $key in server_tls_*) ;; *) continue ;; esac
		file=$value
		case $value in '') continue ;; /*) ;; *) file=$(readlink "/proc/$pid/cwd")/$value ;; esac
		case $key in
		server_tls_sslmode) export PGSSLMODE="$value" ;;
		server_tls_ca_file) export PGSSLROOTCERT="$file" ;;
		server_tls_cert_file) export PGSSLCERT="$file" ;;
		server_tls_key_file) export PGSSLKEY="$file" ;;
		esac
	done <<-END
		$settings
	END
	has_tls_of_pooler=yes
}

# read_target sets target_host, target_port and target_database. They are empty if the pooler lacks the database. One from
# a wildcard is listed only while it has a connection, so this may have to open one.
read_target() {
	[ -n "$has_tls_of_pooler" ] || use_tls_of_pooler || return

	for attempt in 1 2 3 4; do
		databases=$(show DATABASES name host port database) || return
		IFS='|' read -r target_host target_port target_database <<-END
			$(look_up "$database" "$databases")
		END
		[ -z "$target_port" ] || return 0

		if [ $attempt = 1 ]; then
			PGSSLMODE=disable PGDATABASE=$database timeout --foreground -s KILL 2 $psql_of_pooler -h "${socket%/*}" -p "${socket##*.}" -U "$login" \
				-c 'select 1' </dev/null >/dev/null 2>&1 3>&- 9>&- &
		fi
		sleep 0.1 9>&-
	done
}

target_is_name() { case $target_host in /* | @* | *:*) return 1 ;; *[!0-9.]*) return 0 ;; *) return 1 ;; esac; }

# read_cache sets cached_addresses to those that the pooler has for its target, and cached_seconds to the time for which
# it will still use them.
read_cache() {
	hosts=$(show DNS_HOSTS hostname ttl addrs) || return
	entry=$(look_up "$target_host" "$hosts")

	cached_seconds=${entry%%|*}
	cached_seconds=${cached_seconds:-0}
	cached_addresses=$(print_lines "${entry#*|}" | tr , '\n' | sed 's,[:/][0-9]*$,,; s,[][],,g')
}

# print_logins COUNT prints the input of psql for ask_target. A server that is read-only as a whole counts as a replica,
# because Patroni 5 lifts such a setting of that role only after the promotion.
print_logins() {
	is_replica="pg_is_in_recovery() or case when current_setting('default_transaction_read_only')::boolean then
		(select source = 'configuration file' from pg_settings where name = 'default_transaction_read_only') end"
	answer="case when $is_replica then 'replica' else extract(epoch from pg_postmaster_start_time())::text end"

	remaining_logins=$1
	while :; do
		print_lines "select answer, answer in ('replica', :'unwanted') as is_unwanted from (select $answer as answer) as server \\gset" \
			'\echo :answer' '\if :is_unwanted' '\quit' '\endif'
		remaining_logins=$((remaining_logins - 1))
		[ $remaining_logins -gt 0 ] || return 0
		print_lines '\connect'
	done
}

# ask_target TIME COUNT ADDRESS UNWANTED logs in several times at the target, or at one address of it. It prints the start
# time of each primary that it reaches, and stops after the word replica or the unwanted time.
ask_target() {
	[ -n "$target_port" ] || return 1
	print_logins "$2" | (
		export PGHOSTADDR="$3" PGDATABASE="$target_database"
		psql_within "$1" -v "unwanted=$4" -h "$target_host" -p "$target_port" -U "$login" 9>&-
	)
}

# time_until_deadline prints how long a question may take. It is never 0, which timeout takes for no limit.
time_until_deadline() {
	remaining=$((deadline - $(now)))
	echo $((remaining > 600 ? 600 : remaining < 1 ? 1 : remaining))
}

# judge_logins COUNT reads the output of ask_target. It prints followed if so many logins have reached a new primary, astray
# if one has reached another server, and otherwise unknown.
judge_logins() {
	awk -v count="$1" -v former="$former_primary" '
		$0 == "replica" || $0 "" == former "" { is_astray = 1 }
		/^[0-9.]+$/ { primaries++ }
		END { print (is_astray ? "astray" : primaries == count ? "followed" : "unknown") }'
}

# judge_server ADDRESS judges one login.
judge_server() { ask_target "$(time_until_deadline)" 1 "$1" "$former_primary" | judge_logins 1; }

# log_in_eight_times uses two processes, so that their waits for a busy server overlap.
log_in_eight_times() {
	time_for_logins=$(time_until_deadline)
	ask_target "$time_for_logins" 4 '' "$former_primary" &
	ask_target "$time_for_logins" 4 '' "$former_primary"
	wait $!
}

# leads_to_new_primary follows read_target. It succeeds if the connections that the pooler opens from now on will reach a new
# primary. It takes eight logins, because a balancer may alternate between servers, and the guards of other poolers may take turns.
leads_to_new_primary() {
	[ "$(log_in_eight_times | judge_logins 8)" = followed ] || return
	target_is_name || return 0

	# The pooler uses a former address as long as its cache has it. If the name has it still, the pooler takes it in turn
	# with the others, whereas psql prefers the first that answers.
	read_cache || return
	present_addresses=$(timeout --foreground -s KILL "$(seconds_of "$(time_until_deadline)")" getent ahosts "$target_host" 9>&-) || return
	for address in $cached_addresses; do
		if [ "$cached_seconds" != 0 ] || print_lines "$present_addresses" | cut -d ' ' -f 1 | grep -qxF "$address"; then
			[ "$(judge_server "$address")" = followed ] || return
		fi
	done
}

# list_addresses_in_use prints the addresses of the pooler's connections to the target, for all databases that share it.
# It prints the word new for one that is still being opened, and leaves out those that the pooler is about to close.
list_addresses_in_use() {
	servers=$(show SERVERS database state addr close_needed) || return

	print_lines "$databases" = "$servers" | awk -F '|' -v host="$target_host" -v port="$target_port" '
		$0 == "=" { are_servers = 1 }
		!are_servers && $2 == host && $3 == port { shares_target[$1] = 1 }
		are_servers && shares_target[$1] && $4 != 1 { print ($2 == "new" ? "new" : $3) }' | sort -u
}

# judge_pool is like judge_server, for the connections that the pooler has.
judge_pool() {
	if ! read_target || ! addresses=$(list_addresses_in_use) || [ "$addresses" = new ]; then
		echo unknown
		return
	fi

	verdict=followed
	for address in $addresses; do
		case $address in new) continue ;; unix) address= ;; esac
		case $(judge_server "$address") in
		astray) echo astray && return ;;
		unknown) verdict=unknown ;;
		esac
	done
	echo $verdict
}
