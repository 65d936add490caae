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

# commands PAGE HEADING FOLDER: writes the sh blocks under a heading to 01.sh, 02.sh and so on, and the text block that
# directly follows each to 01.txt. PAGE is a path in docs.
commands() {
	awk -v heading="$2" -v folder="$3" '
		/^```/ && fence { after_commands = (fence == "```sh"); fence = file = ""; next }
		/^```/ {
			fence = $0
			if (wanted && fence == "```sh") file = sprintf("%s/%02d.sh", folder, ++count)
			if (wanted && fence == "```text" && after_commands) file = sprintf("%s/%02d.txt", folder, count)
			next
		}
		file { print >file }
		!fence && NF { after_commands = 0 }
		!fence && sub(/^#+ /, "") { wanted = ($0 == heading) }
		END { exit !count }' "$top/docs/$1" || fail "$1 has no commands under $2"
}

squeeze() { awk '{ gsub(/\r/, " ") } NF { $1 = $1; print }' "$1"; }

# shows SHOWN OUTPUT: each line of the first file is a whole line of the second, in that order. An ellipsis stands
# for any text, and runs of spaces are equal. Package harness/manual does the same in Go.
shows() {
	local shown pattern line
	while IFS= read -r shown <&3; do
		pattern=$(sed 's/[][\\*?+@!()|]/\\&/g; s/…/*/g' <<<"$shown")
		while IFS= read -r line <&4; do
			[[ $line != $pattern ]] || continue 2
		done
		echo "the output lacks the line \"$shown\", or has it too early" >&2
		return 1
	done 3< <(squeeze "$1") 4< <(squeeze "$2")
}

# paste_block FILE: gives commands to a shell as its input, so a command that reads the input swallows the rest, as
# in a terminal. A script defines this again if the shell is elsewhere.
paste_block() { bash -euo pipefail <"$1"; }

# follow PAGE HEADING...: runs each step under these headings, and compares its output with the lines that the page shows.
# The script for sed in `instead` first replaces what is another's on the page.
follow() {
	local heading steps block copy copier
	for heading in "${@:2}"; do
		steps=$(mktemp -dp "$work")
		commands "$1" "$heading" "$steps"
		sed -i "${instead:-}" "$steps"/*
		for block in "$steps"/*.sh; do
			step "$1: $heading, step $(basename "$block" .sh)"
			exec {copy}> >(tee "${block%.sh}.out")
			copier=$!
			paste_block "$block" >&"$copy" 2>&1 {copy}>&- # a node that the step leaves running must not hold the pipe
			exec {copy}>&-
			wait "$copier"
			[ ! -e "${block%.sh}.txt" ] || shows "${block%.sh}".{txt,out} || fail "$1: $heading"
		done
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
