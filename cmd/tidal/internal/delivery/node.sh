# These functions run on a node, in the folder of its certificates. $names lists the files.
#
# Each file is a link through .tidal/current, which points to a folder with a complete set. One
# rename therefore replaces the certificate, the key and the authorities together. The link
# .tidal/previous exists from an installation until it is confirmed or undone. The link
# .tidal/original keeps the files that tidal found at first, of which there may be no other copy.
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

# A link may lead into a private folder, whose protection a copy of its target would lose.
check_files() {
	check_owner
	for name in $names; do
		if [ -L "$name" ] && [ "$(readlink "$name")" != ".tidal/current/$name" ]; then
			fail "$PWD/$name is a link: set tls.dir to the folder of the real files, or replace it with a file"
		fi
		[ -f "$name" ] || fail "there is no file $PWD/$name"
	done
}

# The script of a command that was killed may still be running.
lock() {
	[ -d .tidal ] || mkdir .tidal
	check_owner
	exec 9<.tidal
	flock 9
}

# point LINK TARGET
point() {
	ln -sfn "$2" .tidal/link
	mv -fT .tidal/link "$1"
}

# Copies the files in use to a new folder, whose path is then in $copy. It follows no link.
copy_files() {
	copy=$(mktemp -d .tidal/files.XXXXXXXX)
	sources=
	for name in $names; do
		if [ -L "$name" ]; then name=.tidal/current/$name; fi
		sources="$sources $name"
	done
	cp -pP $sources "$copy"
}

use_copy() {
	chmod 755 "$copy"
	sync "$copy"/* "$copy"
	point .tidal/current "${copy#.tidal/}"
	sync .tidal
}

# Turns the files into links without changing their content.
make_links() {
	copy_files
	use_copy
	for name in $names; do point "$name" ".tidal/current/$name"; done
	sync .
}

# Keeps the present set, and prepares the next. Somebody may have replaced a link with a file.
begin() {
	check_files
	lock
	for file in $names; do
		[ "$file" -ef ".tidal/current/$file" ] || make_links
	done
	[ -L .tidal/original ] || cp -P .tidal/current .tidal/original
	[ -L .tidal/previous ] || cp -P .tidal/current .tidal/previous
	copy_files
}

# put NAME OWNER MODE CONTENT. printf is built into the shell, so no process gets a key as an argument.
put() {
	rm "$copy/$1"
	(umask 077 && printf %s "$4" >"$copy/$1")
	chown "$2" "$copy/$1"
	chmod "$3" "$copy/$1"
}

remove_unused() {
	rm -f .tidal/previous
	for folder in .tidal/files.*; do
		[ "$folder" -ef .tidal/current ] || [ "$folder" -ef .tidal/original ] || rm -rf "$folder"
	done
	sync .tidal
}

confirm() {
	lock
	remove_unused
}

restore() {
	lock
	if [ -L .tidal/previous ]; then point .tidal/current "$(readlink .tidal/previous)"; fi
	remove_unused
}

# show KIND FILE prints a heading and the file's certificates, but never a key.
show() {
	printf '\ntidal:%s\n' "$1"
	sed -n '/^-----BEGIN CERTIFICATE/,/^-----END CERTIFICATE/p' "$2"
}

show_previous() {
	if [ -e ".tidal/previous/$1" ]; then show previous ".tidal/previous/$1"; fi
}
