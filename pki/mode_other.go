//go:build !unix

package pki

import (
	"io"
	"io/fs"
	"os"
)

// checkMode accepts every file: this platform has no Unix permission bits.
func checkMode(string, fs.FileInfo) error { return nil }

// canKeepOwner is always true: a new file inherits the permissions of its folder.
func canKeepOwner(fs.FileInfo) bool { return true }

// lock only opens the directory: this platform cannot lock it.
func lock(dir string) (io.Closer, error) {
	f, err := os.Open(dir)
	if err != nil {
		return nil, fileError(dir, err)
	}
	return f, nil
}
