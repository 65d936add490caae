package harness

import "syscall"

// DieWithParent makes a child die with this process, however that ends.
func DieWithParent() *syscall.SysProcAttr { return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} }
