//go:build unix && !linux

package lock

import "syscall"

// dieWithParent does nothing: only Linux has a way.
func dieWithParent(*syscall.SysProcAttr) {}
