package machine

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"

	"tidal/node/kit/shelltext"
)

// This file asks a machine about the folders in which a node keeps its data.

// disksScript prints a line for each folder in its arguments: the type of its file system, the free KiB, the number
// of all inodes, and that of the free ones.
const disksScript = `
for folder; do
	disk=$(df -k --output=fstype,avail,itotal,iavail -- "$folder/") || exit 2
	echo "$disk" | sed 1d
done
exit 10`

// openFoldersScript prints the folders of the files that the main process of the unit $1 has open, as far as their
// paths match one of the further arguments.
const openFoldersScript = `
pid=$(systemctl show --property=MainPID --value -- "$1") || exit 2
shift
[ "${pid:-0}" != 0 ] || { echo "the node's unit does not run"; exit 2; }
folders=$(for pattern; do find "/proc/$pid/fd" -lname "$pattern" -printf '%l\n'; done | sed 's|/[^/]*$||' | sort -u)
[ -n "$folders" ] || { echo "the main process of the node's unit has none of the node's files open"; exit 2; }
echo "$folders"
exit 10`

// FoldersOfOpenFiles returns the folders in which the node's unit has files open whose paths match a pattern, such as
// "*.wal". It fails if there are none, as when the unit only starts a container.
func (m Machine) FoldersOfOpenFiles(ctx context.Context, patterns ...string) ([]string, error) {
	if err := m.checkHasUnit(); err != nil {
		return nil, err
	}

	_, output, err := m.askScriptWithin(ctx, quickScriptLimit, openFoldersScript, append([]string{m.unit}, patterns...)...)
	if err != nil {
		return nil, err
	}
	return strings.Split(output, "\n"), nil
}

// disk describes the file system of one folder.
type disk struct {
	fileSystem string
	freeBytes  uint64
	// hasNoFreeInode is never set for a file system that has no fixed number of inodes, such as btrfs.
	hasNoFreeInode bool
}

// FullDisk describes the first of the folders that has less room than neededBytes, as in "/var/lib/db has only
// 3 MiB free". It returns "" if all have room.
func (m Machine) FullDisk(ctx context.Context, neededBytes uint64, folders ...string) (string, error) {
	disks, err := m.disksOf(ctx, folders)
	if err != nil {
		return "", err
	}

	for i, folder := range folders {
		if disks[i].freeBytes < neededBytes {
			return fmt.Sprintf("%s has only %d MiB free", folder, disks[i].freeBytes>>20), nil
		}
		if disks[i].hasNoFreeInode {
			return folder + " has no free inode", nil
		}
	}
	return "", nil
}

// IsInMemory reports whether a folder is on a file system that a reboot empties.
func (m Machine) IsInMemory(ctx context.Context, folder string) (bool, error) {
	disks, err := m.disksOf(ctx, []string{folder})
	if err != nil {
		return false, err
	}
	return slices.Contains([]string{"tmpfs", "ramfs"}, disks[0].fileSystem), nil
}

func (m Machine) disksOf(ctx context.Context, folders []string) ([]disk, error) {
	_, output, err := m.askScriptWithin(ctx, quickScriptLimit, disksScript, folders...)
	if err != nil {
		return nil, err
	}
	return parseDisks(output, len(folders))
}

func parseDisks(output string, count int) ([]disk, error) {
	var disks []disk
	for line := range strings.Lines(output) {
		fields := strings.Fields(line)
		if len(fields) != 4 {
			return nil, fmt.Errorf("df has printed %.80q", line)
		}

		// A file system that is fuller than its reserve permits may report a negative number.
		freeKiB, err := strconv.ParseInt(fields[1], 10, 54)
		if err != nil {
			return nil, fmt.Errorf("df has printed %.80q", line)
		}

		countsInodes := fields[2] != "0" && fields[2] != "-"
		disks = append(disks, disk{
			fileSystem:     fields[0],
			freeBytes:      uint64(max(freeKiB, 0)) << 10,
			hasNoFreeInode: countsInodes && fields[3] == "0",
		})
	}

	if len(disks) != count {
		return nil, fmt.Errorf("df has described %d of %d folders", len(disks), count)
	}
	return disks, nil
}

// SettingThatErases returns the setting with which systemd deletes a folder whenever the node's unit stops, such as
// "PrivateTmp=yes". It returns "" if the unit has none.
func (m Machine) SettingThatErases(ctx context.Context, folder string) (string, error) {
	if err := m.checkHasUnit(); err != nil {
		return "", err
	}

	const properties = "LoadState,PrivateTmp,RuntimeDirectory,RuntimeDirectoryPreserve,TemporaryFileSystem,BindPaths"
	output, err := m.askSystemd(ctx, "show --property="+properties+" "+shelltext.QuoteAlways(shelltext.Join([]string{m.unit})))
	if err != nil {
		return "", errors.New("systemctl has failed on its machine")
	}
	return settingThatErases(parseProperties(output), path.Clean(folder))
}

// parseProperties reads the lines NAME=VALUE of `systemctl show`, and ignores a greeting of the login shell. It
// joins the values of a property that has several lines.
func parseProperties(output string) map[string]string {
	properties := map[string]string{}
	for line := range strings.Lines(output) {
		if name, value, isProperty := strings.Cut(strings.TrimSpace(line), "="); isProperty {
			properties[name] = strings.TrimSpace(properties[name] + " " + value)
		}
	}
	return properties
}

func settingThatErases(properties map[string]string, folder string) (string, error) {
	if properties["LoadState"] != "loaded" || properties["PrivateTmp"] == "" {
		return "", errors.New("systemd does not describe the node's unit")
	}
	isBelow := func(top string) bool { return strings.HasPrefix(folder+"/", strings.TrimSuffix(top, "/")+"/") }

	// A bound folder belongs to the machine, even if the unit sees it below a private one. The form is SOURCE:TARGET:OPTION.
	for binding := range strings.FieldsSeq(properties["BindPaths"]) {
		parts := strings.Split(binding, ":")
		if len(parts) > 1 && isBelow(parts[1]) {
			return "", nil
		}
	}

	if properties["PrivateTmp"] != "no" && (isBelow("/tmp") || isBelow("/var/tmp")) {
		return "PrivateTmp=" + properties["PrivateTmp"], nil
	}

	for mount := range strings.FieldsSeq(properties["TemporaryFileSystem"]) {
		top, options, _ := strings.Cut(mount, ":")
		isReadOnly := slices.Contains(strings.Split(options, ","), "ro") // The node then writes to a folder that is bound into it.
		if isBelow(top) && !isReadOnly {
			return "TemporaryFileSystem=" + top, nil
		}
	}

	// The value "restart" keeps the folder only through `systemctl restart`, and a roll may stop the node by a signal.
	for name := range strings.FieldsSeq(properties["RuntimeDirectory"]) {
		isInside := isBelow("/run/"+name) || isBelow("/var/run/"+name)
		if isInside && properties["RuntimeDirectoryPreserve"] != "yes" {
			return "RuntimeDirectory=" + name, nil
		}
	}
	return "", nil
}
