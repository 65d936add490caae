package machine

import (
	"context"
	_ "embed" // for the script
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"tidal/roll/internal/facts"
)

// This file asks a machine about its storage. No fact has the name of a device, because a boot may number those anew.

//go:embed mounts.sh
var mountsScript string

const (
	kindMounts = "mounted file systems"
	// KindFolders is the kind of the facts that FolderFacts returns.
	KindFolders = "file systems of its folders"
)

// mount is a mounted file system. Its target is as findmnt prints it, and so has no spaces and no control characters.
type mount struct {
	target, fileSystem string
	isReadOnly         bool
}

// mountTable is the answer of mounts.sh.
type mountTable struct {
	mounts []mount
	// atBoot has the targets that something mounts at each boot.
	atBoot map[string]bool
}

func (m Machine) mountTable(ctx context.Context, arguments ...string) (mountTable, error) {
	_, output, err := m.askScriptWithin(ctx, listenersLimit, mountsScript, arguments...)
	if err != nil {
		return mountTable{}, fmt.Errorf("tidal needs the right to run `sudo sh` over ssh, and its script failed: %w", err)
	}
	return parseMountTable(output)
}

func parseMountTable(output string) (mountTable, error) {
	table := mountTable{atBoot: map[string]bool{}}
	hasOption := func(options, wanted string) bool { return slices.Contains(strings.Split(options, ","), wanted) }

	for line := range strings.Lines(output) {
		fields := strings.Fields(line)
		switch {
		case len(fields) == 4 && fields[0] == "mount":
			table.mounts = append(table.mounts, mount{target: fields[1], fileSystem: fields[2], isReadOnly: hasOption(fields[3], "ro")})
		case len(fields) >= 2 && fields[0] == "fstab":
			table.atBoot[path.Clean(fields[1])] = !hasOption(fields[len(fields)-1], "noauto")
		case len(fields) == 2 && fields[0] == "unit":
			table.atBoot[fields[1]] = true
		case len(fields) > 1:
			return mountTable{}, fmt.Errorf("the machine's list of file systems has the line %.80q", line)
		}
	}
	return table, nil
}

// lasting returns the file systems that hold files, and that neither come and go by themselves nor belong to the system's
// own workings. Of several on one target, it returns the one on top.
func (t *mountTable) lasting() []mount {
	holdsNoData := regexp.MustCompile(`^(autofs|binfmt_misc|cgroup2?|devpts|devtmpfs|iso9660|mqueue|proc|rpc_pipefs|sysfs|udf|` +
		`fuse\.(gvfsd-fuse|lxcfs|portal|snapfuse))$`)
	isManaged := regexp.MustCompile(`^/(dev|run)$|^/(media|snap|var/snap)/|` +
		`^/var/lib/(containerd|containers|docker|incus|lxc|lxd|machines|schroot|snapd)/`)

	isAutomounted := func(each mount) bool {
		return slices.ContainsFunc(t.mounts, func(trigger mount) bool {
			return trigger.fileSystem == "autofs" && strings.HasPrefix(each.target+"/", trigger.target+"/")
		})
	}

	byTarget := map[string]mount{}
	for _, each := range t.mounts {
		if !holdsNoData.MatchString(each.fileSystem) && !isManaged.MatchString(each.target) && !isAutomounted(each) {
			byTarget[each.target] = each
		}
	}
	return slices.SortedFunc(maps.Values(byTarget), func(a, b mount) int { return strings.Compare(a.target, b.target) })
}

func (m mount) String() string {
	return fmt.Sprintf("the %s file system at %s", m.fileSystem, m.target)
}

// mountFacts returns a fact for each lasting file system. One that can be written has a second fact.
func (m Machine) mountFacts(ctx context.Context) facts.Set {
	var set facts.Set
	table, err := m.mountTable(ctx)
	if err != nil {
		set.AddUnread(kindMounts, err)
		return set
	}

	for _, each := range table.lasting() {
		set.Add(kindMounts, each.String())
		set.AddIf(!each.isReadOnly, kindMounts, "the right to write to "+each.target)
	}
	return set
}

// MountsNotMadeAtBoot returns the targets of the file systems that are known not to return from a reboot.
func (m Machine) MountsNotMadeAtBoot(ctx context.Context) ([]string, error) {
	table, err := m.mountTable(ctx, "units")
	if err != nil {
		return nil, err
	}

	var targets []string
	for _, each := range table.lasting() {
		// ZFS keeps the targets in its pools, and mounts them by itself.
		if !table.atBoot[each.target] && each.target != "/" && each.fileSystem != "zfs" {
			targets = append(targets, each.target)
		}
	}
	return targets, nil
}

// folderMountsScript prints a line for each folder in its arguments: the target, the type and the UUID of its file system,
// or a dash if there is no such folder. It enters the folder first, which follows links and wakes an automount.
const folderMountsScript = `
command -v findmnt >/dev/null || { echo "the machine lacks findmnt"; exit 2; }
for folder; do
	mounts=$(cd -P -- "$folder" 2>/dev/null && findmnt --raw --noheadings --output TARGET,FSTYPE,UUID --target "$PWD") || mounts=-
	printf '%s\n' "$mounts" | tail -n 1
done
exit 10`

// FolderFacts names the file system under each folder of a node. Each key of folders continues the word "its".
func (m Machine) FolderFacts(ctx context.Context, folders map[string]string) facts.Set {
	var set facts.Set
	purposes := slices.Sorted(maps.Keys(folders))

	var paths []string
	for _, purpose := range purposes {
		paths = append(paths, folders[purpose])
	}
	_, output, err := m.askScriptWithin(ctx, quickScriptLimit, folderMountsScript, paths...)

	lines := strings.Split(output, "\n")
	if err == nil && len(paths) > 0 && len(lines) != len(paths) {
		err = fmt.Errorf("findmnt has described %d of %d folders", len(lines), len(paths))
	}
	if err != nil {
		set.AddUnread(KindFolders, err)
		return set
	}

	// A node in a container names folders that its machine does not have.
	for i, purpose := range purposes {
		fields := strings.Fields(lines[i])
		if len(fields) < 2 {
			continue
		}

		name := fmt.Sprintf("its %s on %s", purpose, mount{target: fields[0], fileSystem: fields[1]})
		if len(fields) > 2 {
			name += " with the UUID " + fields[2]
		}
		set.Add(KindFolders, name)
	}
	return set
}

// NodeFolders compares the file systems under the folders of one of tidal's own nodes. It implements facts.Source.
type NodeFolders struct{ Machine Machine }

// Facts implements facts.Source. It ignores the node's id.
func (n NodeFolders) Facts(ctx context.Context, _ string) facts.Set {
	own := n.Machine
	own.unit = "tidal"

	// The node has the manifest of its database open for as long as it runs.
	folders, err := own.FoldersOfOpenFiles(ctx, "*/MANIFEST-*")
	if err != nil {
		var set facts.Set
		set.AddUnread(KindFolders, err)
		return set
	}
	return own.FolderFacts(ctx, map[string]string{"data folder": folders[0]})
}

// Unexplained implements facts.Source. No folder moves by itself.
func (NodeFolders) Unexplained(_ context.Context, _ string, missing []facts.Missing) []facts.Missing {
	return missing
}
