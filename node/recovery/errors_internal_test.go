//go:build unix

package recovery

import (
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"

	"tidal/node"
	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/kit/fault"
)

func TestHintFitsTheCause(t *testing.T) {
	for want, err := range map[string]error{
		"takes node.data":    readError("b", node.ErrNoDataDirectory),
		"as the node's user": readError("b", syscall.EACCES),
		"or a newer one":     readError("b", store.NewerError(9)),
		"leave b out":        readError("b", store.ErrDamaged),
		"needs free space":   changeError(fmt.Errorf("table t: %w", &api.Error{Code: api.CodeDiskFull})),
		"takes no writes":    changeError(syscall.EROFS),
		"remove the cause":   changeError(errors.ErrUnsupported),
	} {
		if e, ok := errors.AsType[*fault.Error](err); !ok || !strings.Contains(e.Hint, want) {
			t.Errorf("%#v lacks the hint %q", err, want)
		}
	}
}
