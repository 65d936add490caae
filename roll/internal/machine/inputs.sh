# This script describes the process of a systemd unit, and some files. It runs as root, and changes nothing.
# Its first argument is the unit, or empty. Each further one is text:PATH, sum:PATH or list:PATTERN. Of a file that is
# asked for with sum:, such as a private key, only the checksum leaves the machine. ReadInputs reads the lines.
unit=$1
shift

encoded() { base64 | tr -d '\n'; }
say() { printf '%s %s\n' "$1" "$(printf %s "$2" | encoded)"; }
property() { systemctl show --property="$1" --value -- "$unit"; }

# maker_of FILE SHA256 prints who has written exactly this content, if that is tidal's delivery or a package.
maker_of() {
	name=${1##*/}
	if grep -qs "^$2 " "${1%/*}/.tidal/known/$name"; then
		echo delivery
	elif [ -d /var/lib/dpkg/info ]; then
		md5=$(md5sum <"$1" | cut -d ' ' -f 1)
		# Lists of checksums may name a file below /lib that is below /usr/lib.
		if grep -qsF " $1 $md5" /var/lib/dpkg/status; then echo package; return; fi
		case $1 in /usr/* | /lib/*) ;; *) return ;; esac
		if grep -hs "^$md5 " /var/lib/dpkg/info/*.md5sums | grep -qF "/$name"; then echo package; fi
	elif rpm --query --dump --file "$1" 2>/dev/null | grep -F "$1 " | grep -qF " $2 "; then
		echo package
	fi
}

# describe KIND FILE
describe() {
	say file "$2"
	[ -f "$2" ] || return 0
	[ -r "$2" ] || { echo unreadable; return; }

	# The text and its checksum must come from one reading, and the times must not be older than that.
	if [ "$1" = text ] && [ "$(stat -Lc %s -- "$2")" -le 1048576 ]; then
		content=$(encoded <"$2")
		echo "text $content"
		sum=$(printf %s "$content" | base64 -d | sha256sum)
	else
		sum=$(sha256sum <"$2")
	fi
	say sum "${sum%% *}"
	say status "$(stat -Lc '%u %.9Z' -- "$2") $(stat -c %.9Z -- "$2")"
	say maker "$(maker_of "$2" "${sum%% *}")"
}

if [ -n "$unit" ]; then
	state=$(property LoadState) || exit 2
	pid=$(property MainPID)
	[ "$state" = loaded ] && [ "${pid:-0}" != 0 ] || exit 11
	[ -r "/proc/$pid/environ" ] || { echo "the process of the unit $unit cannot be read"; exit 2; }

	say process "$(cat /proc/sys/kernel/random/boot_id) $pid $(sed 's/.*) //' "/proc/$pid/stat" | cut -d ' ' -f 20)"
	say clock "$(getconf CLK_TCK) $(cut -d ' ' -f 1 /proc/uptime) $(date +%s.%N)"
	say user "$(sed -n 's/^Uid:[[:space:]]*\([0-9]*\).*/\1/p' "/proc/$pid/status")"
	say folder "$(readlink "/proc/$pid/cwd")"
	echo "arguments $(encoded <"/proc/$pid/cmdline")"
	echo "variables $(encoded <"/proc/$pid/environ")"
	say stale "$(property NeedDaemonReload)"

	# systemd lists a new drop-in only after its next reload.
	full_name=$(property Id)
	fragment=$(property FragmentPath)
	for file in $fragment $(property DropInPaths) "${fragment:-/nonexistent}".d/*.conf "/etc/systemd/system/${full_name:-$unit.service}.d"/*.conf; do
		if [ -f "$file" ]; then say unit "$file"; describe text "$file"; fi
	done
	for file in $(property EnvironmentFiles | sed 's/ (ignore_errors=[a-z]*)//g'); do
		say environment "$file"
		describe text "$file"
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
