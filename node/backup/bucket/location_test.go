package bucket_test

import (
	"errors"
	"os"
	"runtime"
	"strings"
	"testing"

	"tidal/node/backup/bucket"
)

func TestLocationThatLooksRemoteIsNoDirectory(t *testing.T) {
	t.Parallel()
	remote := strings.Fields(`backup@vault:/srv vault:tidal vault: sftp:vault:/srv b2:backups rclone:a:b gs:x gs:/x :sftp:x [::1]:/srv
		192.0.2.10:22/x me@nas01:01 me@192.0.2.10:22 nas01:9000/x nas01:2027-01-12 b2:01 vault:full-14:05.gz ~ ~/x ~me/x $HOME/x ${DIR} $(DIR)/x %DIR%`)
	local := strings.Fields(`archive . ../a:b /srv/a:b a/b:c full-2027-01-12T14:05.gz 2027-01-12T14:05:00+01:00/x 9:05.gz db@14:05 a@b x~ 100%`)
	windows := []string{`D:\backups`, "d:/backups", `\\vault\backups`, "//vault.invalid/backups"}
	if runtime.GOOS == "windows" {
		local = append(local, windows...)
	} else {
		remote = append(remote, windows...)
		local = append(local, "/"+os.TempDir()+"/x")
	}
	for _, location := range remote {
		if _, err := bucket.Open(location, bucket.Options{}); !errors.Is(err, bucket.ErrURL) {
			t.Errorf("%s: %v", location, err)
		}
		local = append(local, "./"+location)
	}
	for _, location := range local {
		if _, err := bucket.Open(location, bucket.Options{}); err != nil {
			t.Error(err)
		}
	}
}
