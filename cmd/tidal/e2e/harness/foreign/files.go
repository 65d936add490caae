package foreign

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// Tool finds a program that the test cannot do without.
func Tool(t *testing.T, name string) string {
	t.Helper()
	path, err := exec.LookPath(name)
	if err != nil {
		path = filepath.Join("/usr/sbin", name)
		_, err = os.Stat(path)
	}
	if err != nil {
		t.Skipf("needs %s, which is not installed", name)
	}
	return path
}

// WriteFile writes a text to a file, or fails the test.
func WriteFile(t *testing.T, path, text string, mode os.FileMode) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), mode); err != nil {
		t.Fatal(err)
	}
}

// ReadFile returns the text of a file, or fails the test.
func ReadFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
