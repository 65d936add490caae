//go:build !unix

package files

import (
	"io/fs"
	"os"
)

// keepOwner does nothing: a new file inherits the permissions of its folder.
func keepOwner(*os.File, fs.FileInfo) {}

func mayFollow(_, _ fs.FileInfo) bool { return true }
