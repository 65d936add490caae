package moment

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/client"
)

// ParseVersion reads a version or a revision. The version of a revision lacks its table, which completeVersions adds.
func ParseVersion(text string) (api.Version, bool) {
	if v, ok := api.ParsePosition(strings.Trim(text, `"`)); ok {
		return v, true
	}
	m, err := Parse(text, time.Time{})
	if err != nil || m.Revision == 0 {
		return api.Version{}, false
	}
	return api.Version{Index: uint64(m.Revision)}, true
}

// CompleteVersions adds the id of a history table to the versions that parseVersion has made of revisions.
func CompleteVersions(ctx context.Context, cl *client.Client, table string, versions []api.Version) error {
	for i, v := range versions {
		if v.Table != 0 {
			continue
		}
		current, err := cl.CurrentVersion(ctx, table)
		if err != nil {
			return fmt.Errorf("find revision %d of table %s: %w", v.Index, table, err)
		}
		versions[i].Table = current.Table
	}
	return nil
}

// RevisionsToVersions replaces each revision in the conditions of a transaction's JSON by its version. The pattern cannot
// match within a string, whose quotes are escaped.
func RevisionsToVersions(ctx context.Context, cl *client.Client, table string, txn []byte) ([]byte, error) {
	condition := regexp.MustCompile(`([{,]\s*"(?:version|created)"\s*:\s*)(\d+|"\d+")`)
	if !condition.Match(txn) {
		return txn, nil
	}
	current, err := cl.CurrentVersion(ctx, table)
	if err != nil {
		return nil, fmt.Errorf("find the revisions of table %s: %w", table, err)
	}
	return condition.ReplaceAllFunc(txn, func(field []byte) []byte {
		parts := condition.FindSubmatch(field)
		v, ok := ParseVersion(string(parts[2]))
		if !ok {
			return field // the transaction's parser names the field
		}
		v.Table = current.Table
		return fmt.Appendf(nil, "%s%q", parts[1], v)
	}), nil
}
