# These functions find the processes of a PgBouncer, and use the console of one. pooler.sh describes the whole script.

now() {
	read -r uptime _ </proc/uptime
	echo "${uptime%.*}${uptime#*.}"
}

seconds_of() { printf '%d.%02d' $(($1 / 100)) $(($1 % 100)); }

print_lines() { printf '%s\n' "$@"; }

# list_processes prints the pid and the Unix socket of each PgBouncer that listens on the port. With so_reuseport, there
# are several.
list_processes() {
	for comm in $(grep -lsx pgbouncer /proc/[0-9]*/comm); do
		process=${comm%/comm}
		ls -l "$process/fd" 2>/dev/null | awk -v port="$(printf ':%04X' "$port")" -v pid="${process##*/}" '
			FILENAME !~ /net/ { if (sub(/.*socket:\[/, "")) is_own[$0 + 0] = 1; next }
			FILENAME ~ /tcp6?$/ && $4 == "0A" && substr($2, length($2) - 4) == port && is_own[$10 + 0] { listens = 1 }
			FILENAME ~ /unix$/ && $8 ~ /[.]s[.]PGSQL[.][0-9]+$/ && is_own[$7 + 0] { socket = $8 }
			END { if (listens) print pid, socket }' - /proc/net/unix /proc/net/tcp*
	done
}

# choose_process PID SOCKET
choose_process() {
	pid=$1 socket=$2
	uid=$(awk '/^Uid:/ { print $3 }' "/proc/$pid/status")
	gid=$(awk '/^Gid:/ { print $3 }' "/proc/$pid/status")
	groups=$(awk -v gid="$gid" -v OFS=, '/^Groups:/ { $1 = gid; print }' "/proc/$pid/status")

	# This is no function, because a function in the background is a shell that keeps the guard's lock and pipes open.
	psql_of_pooler="setpriv --reuid $uid --regid $gid --groups $groups psql -XAqw -P footer=off"
}

# psql_within TIME ARGUMENT...: without --foreground, timeout would kill itself too, and the shell would print that.
psql_within() {
	seconds=$(seconds_of "$1")
	shift
	timeout --foreground -s KILL "$seconds" $psql_of_pooler -F "$tab" -v ON_ERROR_STOP=1 "$@"
}

# ask_on_new_connection TIME COMMAND: PgBouncer's own user needs no password on the Unix socket.
ask_on_new_connection() {
	psql_within "$1" -h "${socket%/*}" -p "${socket##*.}" -U pgbouncer -d pgbouncer -c "$2" </dev/null 2>&1
}

# open_session connects to the console for as long as this shell lives. A PgBouncer that has run out of files accepts no
# connection, not even to its console, but still serves those that it has.
open_session() {
	mkfifo -m 600 "requests.$$" "answers.$$" || return
	$psql_of_pooler -F "$tab" -h "${socket%/*}" -p "${socket##*.}" -U pgbouncer -d pgbouncer <"requests.$$" >"answers.$$" 2>&1 &
	session=$!

	# The pipe of requests is also open for reading, so that a request to a dead session raises no SIGPIPE.
	exec 6<>"requests.$$" 7<"answers.$$"
	rm "requests.$$" "answers.$$"
}

has_session() { [ -n "$session" ] && kill -0 "$session" 2>/dev/null; }

# ask_session COMMAND marks its request with the time, and so skips the late answer to one that was given up.
ask_session() {
	mark=$(now)
	print_lines "\\echo begin $mark" "$1;" "\\echo end $mark :ERROR" >&6
	reply=$(timeout --foreground -s KILL 3 sed -n "/^begin $mark\$/,/^end $mark /p; /^end $mark /q" <&7 9>&-)

	reply=${reply#"begin $mark"?}
	printf %s "${reply%"end $mark "*}"
	case $reply in *"end $mark false") return 0 ;; *) return 1 ;; esac
}

# console COMMAND prints a table with its headings. If the command fails, it prints the error instead, and fails too.
console() {
	if has_session; then
		ask_session "$1"
	else
		ask_on_new_connection 300 "$1" 9>&-
	fi
}

# must COMMAND is like console, but names the command in its error, and writes that to stderr.
must() {
	if ! result=$(console "$1"); then
		print_lines "$1 has failed: ${result:-no answer in time}" >&2
		return 1
	fi
	print_lines "$result"
}

# pick_columns NAME... reads a table, and prints some of its columns with bars between them.
pick_columns() {
	awk -F "$tab" -v names="$*" '
		NR == 1 {
			for (i = 1; i <= NF; i++) place_of[$i] = i
			count = split(names, wanted, " ")
			for (i = 1; i <= count; i++) if (!place_of[wanted[i]]) { print "an answer lacks the column " wanted[i] >"/dev/stderr"; exit 1 }
			next
		}
		{ for (i = 1; i <= count; i++) printf "%s%s", $(place_of[wanted[i]]), (i < count ? "|" : "\n") }'
}

# show TABLE COLUMN...
show() {
	table=$(must "SHOW $1") || return
	shift
	print_lines "$table" | pick_columns "$@"
}

# look_up KEY ROWS prints the other columns of the row whose first column is the key.
look_up() { print_lines "$2" | key=$1 awk 'index($0, ENVIRON["key"] "|") == 1 { print substr($0, index($0, "|") + 1); exit }'; }

# PgBouncer 1.26 says "already paused", and earlier releases say "already suspended/paused".
says_already_paused() { grep -qE 'already (suspended/)?paused'; }

# print_whether_paused prints yes or nothing, and fails if that is unknown. Before 1.19, PgBouncer has no SHOW STATE. It
# never pauses its console, and its refusal tells whether it is paused.
print_whether_paused() {
	if answer=$(console 'SHOW STATE'); then
		case $answer in
		*"active${tab}yes"*) return 0 ;;
		*"active${tab}no"*) echo yes && return ;;
		esac
	else
		answer=$(console 'PAUSE pgbouncer')
		case $answer in *'cannot pause admin db'*) return 0 ;; esac
		print_lines "$answer" | says_already_paused && echo yes && return
	fi

	print_lines "its console does not tell whether it is paused: ${answer:-no answer in time}" >&2
	return 1
}

# print_settings_file FILE DEPTH prints a file of the process with those that it includes, as deep as PgBouncer would.
print_settings_file() {
	case $1 in /*) path=/proc/$pid/root$1 ;; *) path=/proc/$pid/cwd/$1 ;; esac
	text=$(cat "$path") && [ "$2" -le 10 ] || return

	print_lines "$text" | while read -r first_word rest; do
		if [ "$first_word" = %include ]; then
			print_settings_file "$rest" $(($2 + 1)) || exit
		else
			print_lines "$first_word $rest"
		fi
	done
}

# Since 1.26, a database or a user can have a query_wait_timeout of its own, which no command of the console shows.
# Nothing else of their lines is printed, because those may have passwords.
print_own_timeouts() {
	settings=$(show CONFIG key value) || return
	lines=$(print_settings_file "$(look_up conffile "$settings")" 0) || return

	printf 'kind\tname\tquery_wait_timeout\n'
	print_lines "$lines" | awk -v OFS="$tab" '
		/^\[/ { kind = /^\[databases]/ ? "database" : /^\[users]/ ? "user" : "" }
		kind != "" && !/^[;#]/ && match($0, /[= \t]query_wait_timeout[ \t]*=[ \t\047]*[0-9]+/) {
			seconds = substr($0, RSTART, RLENGTH)
			sub(/.*[^0-9]/, "", seconds)
			sub(/[ \t]*=.*/, "")
			print kind, $0, seconds
		}'
}
