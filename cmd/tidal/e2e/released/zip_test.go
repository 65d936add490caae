package released_test

import (
	"archive/zip"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

// writeArchive packs a directory into a file that is not there yet. It keeps modes and symbolic links.
func writeArchive(t *testing.T, path, dir string) {
	t.Helper()
	must(t, os.MkdirAll(filepath.Dir(path), 0o755))
	file, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o644)
	if err != nil {
		t.Fatalf("the record of a release is never rewritten: %v", err)
	}

	archive := zip.NewWriter(file)
	folder := os.DirFS(dir)
	err = fs.WalkDir(folder, ".", func(name string, _ fs.DirEntry, walkErr error) error {
		if walkErr != nil || name == "." {
			return walkErr
		}
		return packEntry(archive, folder, name)
	})
	must(t, errors.Join(err, archive.Close(), file.Close()))
}

// packEntry adds a file, a directory or a symbolic link. The method AddFS of package zip would refuse a link.
func packEntry(archive *zip.Writer, folder fs.FS, name string) error {
	info, err := fs.Lstat(folder, name)
	if err != nil {
		return err
	}
	header, err := zip.FileInfoHeader(info)
	if err != nil {
		return err
	}
	header.Name = name
	header.Method = zip.Deflate

	var body []byte
	switch info.Mode().Type() {
	case fs.ModeDir:
		header.Name += "/"
	case fs.ModeSymlink:
		var target string
		target, err = fs.ReadLink(folder, name)
		body = []byte(target)
	default:
		body, err = fs.ReadFile(folder, name)
	}
	if err != nil {
		return err
	}

	entry, err := archive.CreateHeader(header)
	if err != nil {
		return err
	}
	_, err = entry.Write(body)
	return err
}

// readArchive unpacks a file of writeArchive into a directory.
func readArchive(t *testing.T, path, dir string) {
	t.Helper()
	archive, err := zip.OpenReader(path)
	must(t, err)
	defer archive.Close()

	for _, entry := range archive.File {
		must(t, unpackEntry(entry, filepath.Join(dir, entry.Name)))
	}
}

func unpackEntry(entry *zip.File, path string) error {
	reader, err := entry.Open()
	if err != nil {
		return err
	}
	defer reader.Close()
	body, err := io.ReadAll(reader)
	if err != nil {
		return err
	}

	switch entry.Mode().Type() {
	case fs.ModeSymlink:
		return os.Symlink(string(body), path)
	case fs.ModeDir:
		err = os.MkdirAll(path, 0o700)
	default:
		err = os.WriteFile(path, body, 0o600)
	}
	if err != nil {
		return err
	}

	// The mode is set afterwards, so that the umask does not change it.
	return os.Chmod(path, entry.Mode().Perm())
}
