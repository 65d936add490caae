package quota_test

import (
	"fmt"
	"testing"

	"tidal/node/api"
	"tidal/node/internal/sys/quota"
)

// fill takes one byte for each of as many requests as fit, and returns their number.
func fill(p *quota.Pool, client string, role api.Role, table string) int {
	for taken := 0; ; taken++ {
		part := p.For(quota.Holder{Client: api.Principal{Name: client, Role: role}, Table: table})
		if !part.Try(1) {
			return taken
		}
	}
}

func TestEachBusyClientLeavesAQuarterAndAnAdminHasAReserve(t *testing.T) {
	t.Parallel()
	p := quota.NewPool(256)
	for i, want := range []int{192, 48, 12, 3, 1, 0} {
		if got := fill(p, fmt.Sprint("client", i), api.RoleWriter, "t"); got != want {
			t.Errorf("client %d gets %d, want %d", i, got, want)
		}
	}
	if got := fill(p, "client0", api.RoleAdmin, "t"); got != 24 {
		t.Errorf("an admin gets %d of a full pool", got)
	}
}

func TestClientAtManyTablesLeavesAShareToAnotherClient(t *testing.T) {
	t.Parallel()
	p := quota.NewPool(256)
	for i := range 100 {
		if got := fill(p, "busy", api.RoleWriter, fmt.Sprint("t", i)); i == 1 && got < 40 {
			t.Errorf("the client gets %d at its second table", got)
		}
	}
	if got := fill(p, "other", api.RoleWriter, "t0"); got != 15 {
		t.Errorf("another client gets %d", got)
	}
}

func TestOnlyRequestMayTakeAllAndItsReleaseEmptiesThePool(t *testing.T) {
	t.Parallel()
	p := quota.NewPool(256)
	part := p.For(quota.Holder{})
	if !part.Try(200) || !part.Try(56) || part.Try(1) || p.Held() != 256 {
		t.Errorf("the pool holds %d", p.Held())
	}
	part.Release()
	part.Release()
	if got := fill(p, "", 0, ""); got != 192 {
		t.Errorf("afterwards the holder gets %d", got)
	}
}

func TestBudgetFollowsTheMemoryLimitDownToAQuarter(t *testing.T) {
	t.Parallel()
	for heap, want := range map[quota.Memory]int64{0: 100, 100 << 20: 25, 922 << 20: 50, 7373 << 20: 400} {
		if got := heap.Scale(100); got != want {
			t.Errorf("with a heap of %d bytes the budget is %d, want %d", heap, got, want)
		}
	}
}
