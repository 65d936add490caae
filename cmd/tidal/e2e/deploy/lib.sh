# Shared by the tests of installations. They run at the top of the checkout, after `make package`.
set -Eeuo pipefail
trap 'echo "FAIL: ${BASH_SOURCE[0]}:$LINENO: $BASH_COMMAND" >&2' ERR
export CGO_ENABLED=0
top=$PWD
cache=$top/.interop

step() { echo "== ${SECONDS}s $*"; }

fail() {
	echo "FAIL: $*" >&2
	exit 1
}

# await SECONDS COMMAND...: repeats a command until it succeeds.
await() {
	local end=$((SECONDS + $1)) out
	shift
	until out=$("$@" 2>&1); do
		((SECONDS < end)) || fail "timed out: $*: $out"
		sleep 1
	done
}

# prints PATTERN COMMAND...: the command succeeds, and its output matches.
prints() {
	local out
	out=$("${@:2}" 2>&1) && grep -qE -- "$1" <<<"$out" && return
	echo "want /$1/ from ${*:2}: $out" >&2
	return 1
}

# refuses PATTERN COMMAND...: the command fails, and its output matches.
refuses() {
	local out
	! out=$("${@:2}" 2>&1) && grep -qE -- "$1" <<<"$out" || fail "want a failure with /$1/ from ${*:2}: $out"
}

# commands PAGES HEADING...: prints the sh blocks under these headings. PAGES are paths in docs, separated by spaces.
commands() {
	local heading pages
	read -ra pages <<<"$1"
	for heading in "${@:2}"; do
		awk -v heading="$heading" '
			/^```/ { code = ($0 == "```sh"); next }
			!code && sub(/^#+ /, "") { wanted = ($0 == heading) }
			code && wanted { print; found = 1 }
			END { if (!found) print "echo no commands under: " heading "; exit 1" }' "${pages[@]/#/$top/docs/}"
	done
}

# check_links DIR: every relative link of the pages below DIR has a target.
check_links() {
	local page link
	test -s "$1/docs/README.md"
	while IFS=: read -r page link; do
		[ -e "$(dirname "$page")/$link" ] || fail "$page links to $link"
	done < <(grep -roP --include='*.md' '\]\(\K[^)#:]+(?=[)#])' "$1")
}

# isolated FUNCTION: runs a function of this script as the first process of new namespaces. Its
# processes, mounts and network end with it.
isolated() {
	unshare --mount --net --pid --ipc --uts --fork --kill-child --mount-proc --propagation private "$0" "$1"
}

# end_namespaces CGROUP...: ends what isolated has started, which ignores the signal that interrupts the script.
end_namespaces() {
	if pkill -KILL -P $$ -x unshare; then await 30 prints '^0$' awk 'END { print NR }' $(find "$@" -name cgroup.procs) /dev/null; fi
}

# under_load COMMAND...: runs a command while the client in the array `load` writes.
under_load() {
	local input client
	exec {input}> >("${load[@]}")
	client=$!
	"$@"
	echo stop >&"$input"
	exec {input}>&-
	wait "$client"
}
