package foreign

import (
	"path/filepath"
	"testing"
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
