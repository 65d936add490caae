package authority

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/files"
)

// A backup has the grants of its own time, so its restore would let in a client that has lost them since. The authority's
// directory outlives the cluster, and therefore keeps a copy of the newest grants.

// grantsFormat is the version of a GrantsRecord.
const grantsFormat = 1

// GrantsRecord is what a cluster's clients were allowed to reach at one moment.
type GrantsRecord struct {
	Format   int          `json:"tidal_grants"`
	Time     time.Time    `json:"time"`
	Clients  []api.Access `json:"clients"`
	NoAccess bool         `json:"no_access"`
}

// grantsFile has the cluster's id in its name, because a cluster for drills may have the same authority.
func grantsFile(dir string, cluster api.ClusterID) string {
	return filepath.Join(dir, "grants-"+cluster.String()+".json")
}

// RecordGrants copies the present grants of a cluster into its directory. cl must be an admin's, who sees all of them.
func RecordGrants(ctx context.Context, cl *client.Client, dir string) error {
	status, err := cl.Status(ctx)
	if err != nil {
		return err
	}
	list, err := cl.Access(ctx)
	if err != nil {
		return err
	}

	text, err := json.Marshal(GrantsRecord{Format: grantsFormat, Time: time.Now().UTC(), Clients: list.Clients, NoAccess: list.NoAccess})
	if err != nil {
		return err
	}
	return files.Replace(grantsFile(dir, status.ClusterID), append(text, '\n'), files.Private)
}

// RecordedGrants returns the grants that a directory has recorded for a cluster. Without any, the record's time is zero.
func RecordedGrants(dir string, cluster api.ClusterID) (GrantsRecord, error) {
	var record GrantsRecord
	if dir == "" {
		return record, nil
	}

	path := grantsFile(dir, cluster)
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return record, nil
	}
	if err != nil {
		return record, err
	}

	if json.Unmarshal(text, &record) != nil || record.Format != grantsFormat {
		return record, fmt.Errorf("%s is damaged, or from a later release", path)
	}
	return record, nil
}
