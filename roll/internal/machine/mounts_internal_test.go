package machine

import (
	"fmt"
	"testing"
)

func TestMountsThatComeAndGoAreLeftOut(t *testing.T) {
	table, err := parseMountTable(`mount / ext4 rw
mount /run tmpfs rw
mount /home autofs rw
mount /home/ann nfs4 rw
mount /homes xfs rw
mount /snap/core/1 fuse.snapfuse ro
mount /var/lib/docker xfs rw
mount /var/lib/docker/volumes/one/_data nfs rw
mount /media/usb vfat rw`)

	const want = "[the ext4 file system at / the xfs file system at /homes the xfs file system at /var/lib/docker] <nil>"
	if got := fmt.Sprint(table.lasting(), err); got != want {
		t.Errorf("got %s", got)
	}
}

func FuzzMountTable(f *testing.F) {
	f.Add("mount / ext4 rw\nfstab / defaults\nunit /")
	f.Fuzz(func(t *testing.T, output string) {
		if table, _ := parseMountTable(output); len(table.lasting()) > len(table.mounts) {
			t.Errorf("%q has more lasting mounts than mounts", output)
		}
	})
}
