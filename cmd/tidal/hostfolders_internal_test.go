//go:build unix

package main

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"

	"tidal/pki"
	"tidal/roll/provision"
)

// A directory of certificates that has come back from a backup may have files in the place of its links.
func TestRotationUpdatesAHostFolderThatHasCopies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		read := func(path string) []byte {
			content, err := os.ReadFile(path)
			s.check(err)
			return content
		}

		folder := provision.HostFolder{Dir: filepath.Join(s.dir, "certs"), Node: "a"}
		files := pki.NodeFiles(folder.Dir, folder.Node)
		copies := map[string]string{}
		for _, original := range []string{files.CA, files.Cert, files.Key} {
			copies[original] = folder.Path(filepath.Base(original))
			s.check(os.Remove(copies[original]))
			s.check(os.WriteFile(copies[original], read(original), 0o600))
		}

		s.expect("certs rotate --yes", 0, "the new root is trusted alone")

		for original, copied := range copies {
			if !bytes.Equal(read(copied), read(original)) {
				t.Errorf("%s differs from %s", copied, original)
			}
		}
	})
}
