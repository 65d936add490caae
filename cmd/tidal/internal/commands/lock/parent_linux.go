package lock

import "syscall"

// dieWithParent keeps the command from outliving a killed holder, whose lock will expire.
func dieWithParent(attr *syscall.SysProcAttr) { attr.Pdeathsig = syscall.SIGKILL }
