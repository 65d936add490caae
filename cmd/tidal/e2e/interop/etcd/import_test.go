package etcd_test

import (
	"encoding/base64"
	"fmt"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

// This is the shortest move from a real etcd. TestAPIServerMovesToTidalAndBack of e2e/etcd moves one under load.
func TestImportCopiesTheLatestValuesOfARealEtcd(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	e := newEtcds(t, time.Minute)
	encode := func(text string) string { return base64.StdEncoding.EncodeToString([]byte(text)) }
	for _, row := range [][2]string{{"kept", "first"}, {"replaced", "former"}, {"replaced", "latest"}} {
		request := fmt.Sprintf(`{"key":%q,"value":%q}`, encode(row[0]), encode(row[1]))
		if _, err := e.post(0, "/v3/kv/put", request); err != nil {
			t.Fatal(err)
		}
	}
	c := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true})
	c.StartAll(t)

	c.Admin(t, 0, "etcd import --table moved --yes --from http://"+e.ports[0])

	c.Admin(t, 0, "rows get moved kept", "first")
	c.Admin(t, 0, "rows get moved replaced", "latest")
}
