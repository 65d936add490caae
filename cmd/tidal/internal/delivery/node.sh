# These functions run on a node, in the folder of its certificates. $names lists the files to replace.
#
# Each file is a link through .tidal/current, which points to a folder with a complete set. One rename
# therefore replaces the certificate, the key and the authorities together. Two more links point to sets:
#
#   .tidal/previous  has the former version of each file, until its installation is confirmed or undone.
#   .tidal/original  has each file as tidal first found it, because there may be no other copy.
#
# Several certificates and clusters may share the folder. So a set is never changed, but replaced by a
# copy, in which only the files in $names differ.
set -eu
umask 022

fail() {
	echo "$1" >&2
	exit 1
}

check_owner() {
	[ ! -L .tidal ] || fail "$PWD/.tidal is a link: remove it"
	if [ -e .tidal ] && [ ! -O .tidal ]; then
		fail "$PWD/.tidal belongs to another user; if chown -R did that, run: chown $(id -un) $PWD/.tidal"
	fi
}

is_our_link() {
	[ -L "$1" ] && [ "$(readlink -- "$1")" = ".tidal/current/$1" ]
}

# A link may lead into a private folder, whose protection a copy of its target would lose.
check_files() {
	check_owner
	for name in $names; do
		if [ -L "$name" ] && ! is_our_link "$name"; then
			fail "$PWD/$name is a link: set tls.dir to the folder of the real files, or replace it with a file"
		fi
		if [ -L "$name" ] && [ ! -e "$name" ]; then fail "$(describe_damage)"; fi
		[ -f "$name" ] || fail "there is no file $PWD/$name"
	done
}

# Prints nothing unless one of our links leads nowhere, whichever cluster it belongs to.
describe_damage() {
	lost=
	for entry in *; do
		if [ ! -e "$entry" ] && is_our_link "$entry"; then lost="$lost $entry"; fi
	done
	[ -n "$lost" ] || return 0

	echo "$PWD is damaged, as tidal 0.6.0 left a folder that two recipes share. These links lead nowhere:$lost." \
		"Replace each with \`cp -p --remove-destination\`, from its authority's folder or from .tidal/original, or delete it if nothing reads it"
}

# The script of a command that was killed may still be running.
lock() {
	mkdir -p .tidal
	check_owner
	exec 9<.tidal
	flock 9
}

# point LINK TARGET
point() {
	ln -sfn "$2" .tidal/link
	mv -fT .tidal/link "$1"
}

# copy_set SET copies that set, if it exists, to a new and private folder, whose path is then in $copy.
copy_set() {
	copy=$(mktemp -d .tidal/files.XXXXXXXX)
	if [ -d ".tidal/$1" ]; then cp -pP ".tidal/$1"/* "$copy"; fi
}

# use_copy SET replaces that set with $copy.
use_copy() {
	chmod 755 "$copy"
	sync "$copy"/* "$copy"
	point ".tidal/$1" "${copy#.tidal/}"
	sync .tidal
}

# Turns those files into links that are none yet, without changing their content. If somebody has
# replaced a link with a file, that is an original too, and the earlier one is kept as NAME.~1~.
make_links() {
	found=
	for name in $names; do
		[ -L "$name" ] || found="$found $name"
	done
	[ -n "$found" ] || return 0

	copy_set original
	cp -pP --backup=numbered $found "$copy"
	use_copy original

	copy_set current
	cp -pP --remove-destination $found "$copy"
	use_copy current

	for name in $found; do point "$name" ".tidal/current/$name"; done
	sync .
}

# keep_in SET adds the present version of each file that the set lacks.
keep_in() {
	lacking=
	for name in $names; do
		[ -e ".tidal/$1/$name" ] || lacking="$lacking .tidal/current/$name"
	done
	[ -n "$lacking" ] || return 0

	copy_set "$1"
	cp -pP $lacking "$copy"
	use_copy "$1"
}

# Keeps the present files, and prepares the next set.
begin() {
	lock
	check_files
	find_previous
	if [ -z "$former" ] && [ -L .tidal/previous ]; then forget_previous; fi

	make_links
	keep_in original
	keep_in previous
	copy_set current
}

# put NAME OWNER MODE CONTENT. If OWNER or MODE is empty, the file keeps its own. printf is built into
# the shell, so no process gets a key as an argument.
put() {
	rm -f "$copy/$1"
	printf %s "$4" >"$copy/$1"
	cp --attributes-only --preserve=mode,ownership ".tidal/current/$1" "$copy/$1"
	[ -z "$2" ] || chown "$2" "$copy/$1"
	[ -z "$3" ] || chmod "$3" "$copy/$1"
}

forget_previous() {
	copy_set previous
	(cd "$copy" && rm -f $names)
	if rmdir "$copy" 2>/dev/null; then rm -f .tidal/previous; else use_copy previous; fi

	for folder in .tidal/files.*; do
		[ "$folder" -ef .tidal/current ] || [ "$folder" -ef .tidal/previous ] || [ "$folder" -ef .tidal/original ] || rm -rf "$folder"
	done
	sync .tidal
}

# Lists the former versions of the files in $former. They no longer count once somebody has replaced one
# of the files, because a former key would not fit that person's certificate.
find_previous() {
	former=
	for name in $names; do
		[ -e ".tidal/previous/$name" ] || continue
		if [ ! -L "$name" ]; then
			former=
			return
		fi
		former="$former .tidal/previous/$name"
	done
}

confirm() {
	[ -d .tidal ] || return 0
	lock
	forget_previous
}

restore() {
	[ -d .tidal ] || return 0
	lock
	find_previous
	if [ -z "$former" ] && [ ! -w .tidal ]; then return 0; fi # A read-only disk has kept its files.
	if [ -n "$former" ]; then
		copy_set current
		cp -pP --remove-destination $former "$copy"
		use_copy current
	fi
	forget_previous
}

heading() {
	printf '\ntidal:%s\n' "$1"
}

# show KIND FILE prints a heading and the file's certificates, but never a key.
show() {
	[ -f "$2" ] || fail "there is no file $2 in $PWD"
	heading "$1 $2"
	sed -n '/-----BEGIN CERTIFICATE-----/,/-----END /p' "$2"
	if grep -q -e 'PRIVATE KEY-----' -- "$2"; then heading "with-key $2"; fi
}

# show_previous KIND FILE
show_previous() {
	find_previous
	if [ -n "$former" ] && [ -e ".tidal/previous/$2" ]; then show "previous-$1" ".tidal/previous/$2"; fi
}

# show_key FILE prints only the lines that say how the key is encoded.
show_key() {
	heading key
	sed -n -e 's/.*-----BEGIN \([A-Z0-9 ]*\)-----.*/\1/p' -e 's/^Proc-Type: 4,ENCRYPTED.*/ENCRYPTED/p' "$1"
}

show_state() {
	heading "clock $(date +%s)"
	find_previous
	[ -z "$former" ] || heading unconfirmed
	heading damage
	describe_damage
}

# list_files_with TEXT
list_files_with() {
	for entry in *; do
		if [ -f "$entry" ] && grep -qsF -- "$1" "./$entry"; then echo "$entry"; fi
	done
}
