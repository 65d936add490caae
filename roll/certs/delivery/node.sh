# These functions run on a node, in tls.dir. $names lists the files of one certificate, and begins with that certificate.
# DESIGN.md has the reasons for this layout.
#
# At rest each file is a plain one. The folder .tidal beside it belongs to the owner of the file's folder, and has:
#
#   original/NAME  the file as tidal first found it, because there may be no other copy
#   previous/NAME  its former version, until its installation is confirmed or undone
#   known/NAME     the checksums of the contents that tidal has written or kept, which tell a change by hand
#
# These exist only while files change. The first lies beside the certificate, and the second beside each file:
#
#   .tidal-switch/files         the list of the files that change
#   .tidal-switch/current       a link to before or to after, which have a link for each of those files
#   .tidal-change.NAME/inode    the file itself, under a second name, to which before leads
#   .tidal-change.NAME/content  its new version, to which after leads
set -eu
umask 022

heading() {
	printf '\ntidal:%s\n' "$1"
}

# The message goes between the headings, because a login may add any text to stderr.
fail() {
	heading failure
	echo "$1"
	heading end
	exit 0
}

# locate FILE sets the variables that name the places which belong to a file.
locate() {
	case $1 in
	*/*) folder=${1%/*} ;;
	*) folder=. ;;
	esac
	base=${1##*/}
	change=$folder/.tidal-change.$base
	original=$folder/.tidal/original/$base
	previous=$folder/.tidal/previous/$base
	known=$folder/.tidal/known/$base
}

# enter FOLDER
enter() {
	[ -d "$1" ] || fail "there is no folder $1"
	cd "$1"
	certificate=${names%% *}
	locate "$certificate"
	home=$folder
	switch=$home/.tidal-switch
}

# Releases 0.6.0 and 0.7.0 left each file as such a link.
is_released_link() {
	[ -L "$1" ] && [ "$(readlink -- "$1")" = ".tidal/current/${1##*/}" ]
}

is_switch_link() {
	[ -L "$1" ] || return 1
	case $(readlink -- "$1") in
	*.tidal-switch/current/*) [ -f "$switch/files" ] ;;
	*) return 1 ;;
	esac
}

# check_files FILE... A link may lead into a private folder, whose protection a copy of its target would lose.
check_files() {
	for name in "$@"; do
		locate "$name"
		[ ! -L "$folder/.tidal" ] || fail "$(realpath -sm "$folder/.tidal") is a link: remove it"
		if is_released_link "$name"; then
			[ -e "$name" ] || fail "$(describe_damage)"
		elif [ -L "$name" ] && ! is_switch_link "$name"; then
			fail "$(realpath -sm "$name") is a link: name the real file in the recipe, or replace the link with a file"
		fi
		[ -f "$name" ] || fail "there is no file $(realpath -sm "$name")"
	done
}

# Prints nothing unless one of our links leads nowhere, whichever cluster it belongs to.
describe_damage() {
	lost=
	for entry in *; do
		if [ ! -e "$entry" ] && is_released_link "$entry"; then lost="$lost $entry"; fi
	done
	[ -n "$lost" ] || return 0

	echo "$PWD is damaged, as tidal 0.6.0 left a folder that two recipes share. These links lead nowhere:$lost." \
		"Replace each with \`cp -p --remove-destination\`, from its authority's folder or from .tidal/original, or delete it if nothing reads it"
}

checksum() {
	sha256sum <"$1"
}

# is_known FILE fails if somebody else has written the file's content.
is_known() {
	is_released_link "$1" && return 0
	locate "$1"
	[ -f "$known" ] && grep -qxF -- "$(checksum "$1")" "$known"
}

# give_to_owner PATH... gives them the owner of $folder. A login that is not root cannot, and its files are its own anyway.
give_to_owner() {
	chown -h --reference="$folder/" "$@" 2>/dev/null || true
}

# make_folder PATH makes a folder that the owner of $folder can empty. It needs no protection beyond that of $folder.
make_folder() {
	[ ! -L "$1" ] || fail "$(realpath -sm "$1") is a link: remove it"
	[ ! -d "$1" ] || return 0
	mkdir "$1"
	give_to_owner "$1"
}

# store PATH moves the file $draft to its place below .tidal.
store() {
	make_folder "$folder/.tidal"
	make_folder "${1%/*}"
	sync "$draft"
	mv -fT --backup="${2:-none}" "$draft" "$1"
	sync "${1%/*}"
}

new_draft() {
	make_folder "$folder/.tidal"
	draft=$folder/.tidal/draft.$base
	if [ -e "$draft" ] || [ -L "$draft" ]; then rm "$draft"; fi
}

# keep_copy FILE PATH [BACKUP]
keep_copy() {
	new_draft
	cp -pLT "$1" "$draft"
	store "$2" "${3:-none}"
}

# remember FILE... makes the contents of these files the known ones of the located file.
remember() {
	new_draft
	for version in "$@"; do
		if [ -f "$version" ]; then checksum "$version"; fi
	done >"$draft"
	give_to_owner "$draft"
	store "$known"
}

# point LINK TARGET replaces a file with a link in one step. The link is relative, because a container may have the
# folder at another path.
point() {
	ln -sfn "$(realpath -sm --relative-to="$(realpath "$(dirname "$1")")" "$2")" "$change/link"
	mv -fT "$change/link" "$1"
}

# make_plain FILE turns a link through the switch into a plain file, with the content that the link shows.
make_plain() {
	locate "$1"
	is_switch_link "$1" || return 0
	if [ ! "$1" -ef "$change/content" ]; then
		mv -fT "$change/inode" "$1"
		return
	fi

	# Another name of the same file, such as that in a backup by `cp -l`, must keep the former content.
	if [ "$(stat -c %h "$change/inode")" != 1 ]; then
		mv -fT "$change/content" "$1"
		return
	fi

	[ -w "$change/inode" ] || chmod u+w "$change/inode"
	dd if="$change/content" of="$change/inode" iflag=nofollow oflag=nofollow conv=nocreat,fsync bs=1M status=none
	chown -h --reference="$change/content" "$change/inode"
	chmod --reference="$change/content" "$change/inode"
	mv -fT "$change/inode" "$1"
}

# Ends a change, also one that was killed. No step alters what a reader of the files' names gets.
finish_switch() {
	[ -e "$switch" ] || return 0
	[ ! -L "$switch" ] || fail "$(realpath -sm "$switch") is a link: remove it"

	if [ -f "$switch/files" ]; then
		while read -r listed; do
			make_plain "$home/$listed"
			sync "$folder/"
			rm -rf "$change" "$folder/.tidal/draft.$base"
			[ -L "$folder/.tidal" ] || give_to_owner "$folder/.tidal" "$folder/.tidal"/*
		done <"$switch/files"
	fi
	rm -rf "$switch"
}

has_released_layout() {
	for entry in .tidal/current .tidal/files.* .tidal/*.plain; do
		if [ -L "$entry" ] || [ -e "$entry" ]; then return 0; fi
	done
	return 1
}

# Turns the links of 0.6.0 and 0.7.0 into plain files, also those of other recipes. No content changes.
convert_released_layout() {
	has_released_layout || return 0
	[ ! -L .tidal ] || fail "$PWD/.tidal is a link: remove it"

	for entry in *; do
		if [ ! -f "$entry" ] || ! is_released_link "$entry"; then continue; fi
		locate "$entry"
		remember "$entry" "$previous"
		new_draft
		ln -L "$entry" "$draft"
		mv -fT "$draft" "$entry"
	done
	sync .

	folder=.
	for set in .tidal/original .tidal/previous; do
		if [ -L "$set" ]; then
			rm -rf "$set.plain"
			make_folder "$set.plain"
			for entry in "$set"/*; do
				if [ -f "$entry" ]; then cp -pP "$entry" "$set.plain"; fi
			done
			sync -f "$set.plain"
			rm "$set"
		fi
		if [ -d "$set.plain" ]; then mv -T "$set.plain" "$set"; fi
	done
	give_to_owner .tidal .tidal/*
	rm -rf .tidal/current .tidal/link .tidal/files.*
}

# It first waits for the script of a killed command, which may still be running.
finish_killed_change() {
	exec 9<"$home/"
	flock 9
	finish_switch
}

# Leaves only plain files.
tidy() {
	finish_killed_change
	convert_released_layout
}

# begin_switch FILE... lists the files before anything else is made for them, so that finish_switch finds it all.
begin_switch() {
	changing="$*"
	folder=$home
	for part in "" /before /after; do make_folder "$switch$part"; done

	for name in $changing; do
		locate "$name"
		echo "$(realpath --relative-to="$home/" "$folder/")/$base"
	done >"$switch/draft"
	sync "$switch/draft"
	mv -T "$switch/draft" "$switch/files"

	for name in $changing; do
		locate "$name"
		rm -rf "$change"
		make_folder "$change"
	done
}

# Gives the files their new contents. The one rename of the link current changes all of them for their readers.
switch_files() {
	real_switch=$(realpath "$switch")
	number=0
	for name in $changing; do
		number=$((number + 1))
		locate "$name"
		ln -P "$name" "$change/inode"
		ln -sr "$change/inode" "$switch/before/$number"
		ln -sr "$change/content" "$switch/after/$number"
		sync "$change/content" "$change" "$folder/"
	done
	ln -s before "$switch/current"
	sync "$switch/before" "$switch/after" "$switch" "$home/"

	number=0
	for name in $changing; do
		number=$((number + 1))
		locate "$name"
		point "$name" "$real_switch/current/$number"
		sync "$folder/"
	done

	ln -s after "$switch/next"
	mv -fT "$switch/next" "$switch/current"
	sync "$switch"
	finish_switch
}

# keep_original FILE. A file that somebody has replaced is an original too, and the earlier one becomes NAME.~1~.
keep_original() {
	locate "$1"
	if [ -f "$original" ]; then
		if is_known "$1" || [ "$(checksum "$1")" = "$(checksum "$original")" ]; then return 0; fi
	fi
	keep_copy "$1" "$original" numbered
}

# Lists the files that have a former version in $undoable. The certificate's own is made last and deleted first, so the
# others count only with it. None counts once somebody has replaced a file, because a former key would not fit that
# person's certificate.
find_previous() {
	undoable=
	locate "$certificate"
	[ -f "$previous" ] || return 0

	for candidate in $names; do
		locate "$candidate"
		[ -f "$previous" ] || continue
		if ! is_known "$candidate"; then
			undoable=
			return
		fi
		undoable="$undoable $candidate"
	done
}

forget_previous() {
	for name in $names; do
		locate "$name"
		[ -d "${previous%/*}" ] || continue
		rm -f "$previous"
		sync "${previous%/*}"
		rmdir --ignore-fail-on-non-empty "${previous%/*}"
	done
}

# begin FILE... prepares a change of these files. A put for each of them follows, and then commit.
begin() {
	tidy
	check_files "$@"
	find_previous
	[ -n "$undoable" ] || forget_previous
	begin_switch "$@"
}

# put FILE OWNER MODE CONTENT. If OWNER or MODE is empty, the file keeps its own. printf is built into
# the shell, so no process gets a key as an argument.
put() {
	locate "$1"
	(umask 077 && set -C && printf %s "$4" >"$change/content")
	cp --attributes-only --preserve=mode,ownership "$1" "$change/content"
	[ -z "$2" ] || chown -h "$2" "$change/content"
	[ -z "$3" ] || chmod "$3" "$change/content"
}

# keep_versions FILE
keep_versions() {
	keep_original "$1"
	remember "$1" "$change/content" "$previous"
	[ -f "$previous" ] || keep_copy "$1" "$previous"
}

commit() {
	for name in $changing; do
		[ "$name" = "$certificate" ] || keep_versions "$name"
	done
	keep_versions "$certificate"
	switch_files
}

confirm() {
	tidy
	forget_previous
}

restore() {
	tidy
	find_previous
	if [ -n "$undoable" ]; then
		begin_switch $undoable
		for name in $undoable; do
			locate "$name"
			cp -pPT "$previous" "$change/content"
		done
		switch_files
	fi
	forget_previous
}

# show KIND FILE prints a heading and the file's certificates, but never a key.
show() {
	[ -f "$2" ] || fail "there is no file $(realpath -sm "$2")"
	heading "$1 $2"
	sed -n '/-----BEGIN [A-Z0-9 ]*CERTIFICATE-----/,/-----END /p' "$2"
	if grep -q -e 'PRIVATE KEY-----' -- "$2"; then heading "with-key $2"; fi
}

# show_blocks FILE follows show, and prints the type of each block that begins in the file.
show_blocks() {
	heading "blocks $1"
	grep -aoe '-----BEGIN [^-]*' -- "$1" | sed 's/^-----BEGIN //'
}

# show_previous KIND FILE follows find_previous.
show_previous() {
	locate "$2"
	if [ -n "$undoable" ] && [ -f "$previous" ]; then show "previous-$1" "$previous"; fi
}

# show_key FILE prints only the lines that say how the key is encoded.
show_key() {
	[ -f "$1" ] || fail "there is no file $(realpath -sm "$1")"
	heading key
	sed -n -e 's/.*-----BEGIN \([A-Z0-9 ]*\)-----.*/\1/p' -e 's/^Proc-Type: 4,ENCRYPTED.*/ENCRYPTED/p' "$1"
}

# It follows find_previous.
show_state() {
	heading "clock $(date +%s)"
	[ -z "$undoable" ] || heading unconfirmed
	if [ -e "$switch" ] || has_released_layout; then heading untidy; fi
	heading damage
	describe_damage
}

# is_independent FILE KEY reports whether a certificate needs no care if the file KEY changes.
is_independent() {
	grep -q -e 'PRIVATE KEY-----' -- "$1" && return 0

	# It has a key of its own under one of the usual names, beside itself or beside that key.
	beside_key=$(dirname "$2")/$(basename "${1%.*}")
	for usual in "${1%.*}.key" "${1%.*}-key.pem" "$beside_key.key" "$beside_key-key.pem"; do
		if [ -f "$usual" ] && [ ! "$usual" -ef "$2" ]; then return 0; fi
	done

	# It is a link to one of our files, or a backup such as tls.crt.old.
	for name in $names; do
		if [ -L "$1" ] && [ "$1" -ef "$name" ]; then return 0; fi
		case ${1##*/} in "${name##*/}"[.~_-]*) return 0 ;; esac
	done
	return 1
}

# show_neighbours KEY FOLDER... prints the certificates in these folders that may depend on the file KEY.
show_neighbours() {
	key=$1
	shift
	for searched in "$@"; do
		grep -lsIF -d skip -D skip -e '-----BEGIN CERTIFICATE-----' -- "$searched"/* | while read -r entry; do
			is_independent "$entry" "$key" || show neighbour "$entry"
		done
	done
}

# list_files_with TEXT
list_files_with() {
	for entry in *; do
		if [ -f "$entry" ] && grep -qsF -- "$1" "./$entry"; then echo "$entry"; fi
	done
}
