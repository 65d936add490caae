# This script describes the process of a systemd unit, and some files. It runs as root, and changes nothing.
# Its first argument is the unit, or empty. Each further one is text:PATH, sum:PATH or list:PATTERN. Of a file that is
# asked for with sum:, such as a private key, only the checksum leaves the machine. ReadInputs reads the lines.
unit=$1
shift

# A machine may be busy, so the script starts few processes. Whatever a service can choose freely is encoded.
say() { printf '%s %s\n' "$1" "$2"; }
say_encoded() { printf '%s ' "$1"; base64 -w 0; echo; }

# maker_of FILE SHA256 prints who has written exactly this content, if that is tidal's delivery or a package.
maker_of() {
	name=${1##*/}
	if grep -qs "^$2 " "${1%/*}/.tidal/known/$name"; then
		echo delivery
	elif [ "${1#/etc/}" = "$1" ] && [ "${1#/usr/}" = "$1" ] && [ "${1#/lib/}" = "$1" ]; then
		return
	elif [ -d /var/lib/dpkg/info ]; then
		md5=$(md5sum <"$1" | cut -d ' ' -f 1)
		if grep -qsF " $1 $md5" /var/lib/dpkg/status; then echo package; return; fi
		case $1 in /etc/*) return ;; esac
		# The lists may name a file below /lib that is below /usr/lib.
		if grep -hs "^$md5 " /var/lib/dpkg/info/*.md5sums | grep -qF "/$name"; then echo package; fi
	elif rpm --query --dump --file "$1" 2>/dev/null | grep -F "$1 " | grep -qF " $2 "; then
		echo package
	fi
}

# addresses_of PID prints the TCP addresses on which a process listens. The state 0A is LISTEN.
addresses_of() {
	{
		find "/proc/$1/fd" -maxdepth 1 -lname 'socket:*' -printf '%l\n'
		cat "/proc/$1/net/tcp" "/proc/$1/net/tcp6"
	} 2>/dev/null | awk 'NF == 1 { is_own[$1] = 1 } $4 == "0A" && is_own["socket:[" $10 "]"] { print $2 }' | sort -u
}

# describe KIND FILE
describe() {
	say file "$2"
	[ -f "$2" ] || return 0
	[ -r "$2" ] || { echo unreadable; return; }

	if [ "$1" = text ]; then
		# ReadInputs takes a longer file for one without settings.
		head -c 1048577 <"$2" | say_encoded text
	fi
	sum=$(sha256sum <"$2")
	say sum "${sum%% *}"

	# The times come last, so that they are not older than the content.
	if [ -L "$2" ]; then stat -c 'status %u %.9Z' -- "$2"; fi
	stat -Lc 'status %u %.9Z' -- "$2"
	printf 'maker '
	maker_of "$2" "${sum%% *}"
	echo
}

if [ -n "$unit" ]; then
	properties=$(systemctl show --property=Id,LoadState,MainPID,NeedDaemonReload,FragmentPath,DropInPaths,EnvironmentFiles -- "$unit") || exit 2
	full_name=$unit.service state= pid=0 stale= fragment= drop_ins= environment_files=
	while IFS== read -r name value; do
		case $name in
		Id) full_name=${value:-$full_name} ;;
		LoadState) state=$value ;;
		MainPID) pid=${value:-0} ;;
		NeedDaemonReload) stale=$value ;;
		FragmentPath) fragment=$value ;;
		DropInPaths) drop_ins=$value ;;
		EnvironmentFiles) environment_files="$environment_files $value" ;;
		esac
	done <<-END
		$properties
	END
	[ "$state" = loaded ] && [ "$pid" != 0 ] || exit 11
	[ -r "/proc/$pid/environ" ] || { echo "the process of the unit $unit cannot be read"; exit 2; }

	read -r boot </proc/sys/kernel/random/boot_id
	say process "$boot $pid $(awk '{ sub(/.*\) /, ""); ticks = $20 } END { print ticks }' "/proc/$pid/stat")"
	say ticks "$(getconf CLK_TCK)"
	# The clock is read first, so that a delay makes the process seem older, and hides no edit.
	now=$(date +%s.%N)
	read -r uptime _ </proc/uptime
	say clock "$uptime $now"
	say user "$(awk '/^Uid:/ { print $2 }' "/proc/$pid/status")"
	readlink -n "/proc/$pid/cwd" | say_encoded folder
	say_encoded arguments <"/proc/$pid/cmdline"
	say_encoded variables <"/proc/$pid/environ"
	say stale "$stale"
	say random "$(cat /proc/sys/net/ipv4/ip_local_port_range)"
	say addresses "$(addresses_of "$pid")"

	# systemd lists a new drop-in only after its next reload.
	for file in $fragment $drop_ins "${fragment:-/nonexistent}".d/*.conf "/etc/systemd/system/$full_name.d"/*.conf; do
		if [ -f "$file" ]; then say unit "$file"; describe text "$file"; fi
	done
	for file in $environment_files; do
		case $file in /*) say environment "$file"; describe text "$file" ;; esac
	done
fi

say identity "$({ grep -s . /etc/machine-id || cat /proc/sys/kernel/random/boot_id; } | sha256sum)"

for request in "$@"; do
	case $request in
	list:*) (IFS=; for file in ${request#list:}; do if [ -f "$file" ]; then describe text "$file"; fi; done) ;;
	*) describe "${request%%:*}" "${request#*:}" ;;
	esac
done
exit 10
