package foreign

import (
	"cmp"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/foreign/serverconfig"
	"tidal/cmd/tidal/e2e/harness/rig"
)

// PostgresPrograms returns the folder of the machine's own PostgreSQL.
func PostgresPrograms(t *testing.T) string {
	t.Helper()
	folders, _ := filepath.Glob("/usr/lib/postgresql/*/bin")
	if len(folders) == 0 {
		t.Skip("needs PostgreSQL, which is not installed")
	}
	return folders[len(folders)-1]
}

// StartPatroniStore starts an etcd of one member for Patroni's state, and returns its address.
func StartPatroniStore(t *testing.T) string {
	t.Helper()
	program := rig.Foreign(t, "etcd")
	addresses := rig.FreePorts(t, 2)

	store := serverconfig.Etcd{Name: "store", Data: t.TempDir(), ClientURL: "http://" + addresses[0], PeerURL: "http://" + addresses[1]}
	rig.LaunchForeign(t, program, store.Args()...)
	return addresses[0]
}

// PatroniHome makes a node's folder with its certificates. PostgreSQL refuses to run as root.
func PatroniHome(t *testing.T, c *Services, s *Service) string {
	t.Helper()
	uid, gid := os.Getuid(), os.Getgid()
	if uid == 0 {
		postgres, err := user.Lookup("postgres")
		if err != nil {
			t.Fatal(err)
		}
		uid, _ = strconv.Atoi(postgres.Uid)
		gid, _ = strconv.Atoi(postgres.Gid)
		s.User = &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
	}
	dir := filepath.Join(c.Dir, s.ID)
	err := cmp.Or(os.Mkdir(dir, 0o700), os.Chown(dir, uid, gid))
	ca, cert, key := c.Files(s)
	for _, from := range []string{ca, cert, key} {
		text, readErr := os.ReadFile(from)
		to := filepath.Join(dir, filepath.Base(from))
		err = cmp.Or(err, readErr, os.WriteFile(to, text, 0o600), os.Chown(to, uid, gid))
	}
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// FilesInPatroniHome returns the paths of the certificates that PatroniHome has copied to a folder.
func FilesInPatroniHome(home string) harness.Files {
	return harness.Files{CA: filepath.Join(home, "bundle.crt"), Cert: filepath.Join(home, "tls.crt"), Key: filepath.Join(home, "tls.key")}
}

// LaunchPatroni writes patroni.yml into a node's home, and starts a program of Patroni on it.
func (c *Services) LaunchPatroni(t *testing.T, s *Service, program string, node serverconfig.Patroni) {
	t.Helper()
	path := filepath.Join(node.Home, "patroni.yml")
	WriteFile(t, path, node.File(t), 0o644)
	c.Launch(t, s, Tool(t, "env"), "HOME="+node.Home, program, path)
}
