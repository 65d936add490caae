package impact

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"tidal/node/api"
	"tidal/node/client"
)

// HistoryChange is a change of the time for which tables keep their past.
type HistoryChange struct {
	Table   string           // It is empty for a change of the cluster's default.
	History api.History      // It is empty if the retention stays.
	Limits  api.LimitsChange // Only Keep matters.
}

// Losses names each table whose past the change shortens.
func (change HistoryChange) Losses(ctx context.Context, cl *client.Client) ([]string, error) {
	tables, err := change.tables(ctx, cl)
	if err != nil {
		return nil, err
	}
	defaults, err := cl.Defaults(ctx)
	if err != nil {
		return nil, err
	}
	return change.lossesOf(tables, defaults.Limits), nil
}

func (change HistoryChange) tables(ctx context.Context, cl *client.Client) ([]api.Table, error) {
	if change.Table == "" {
		return cl.Tables(ctx)
	}
	table, err := cl.Table(ctx, change.Table)
	return []api.Table{table}, err
}

func (change HistoryChange) lossesOf(tables []api.Table, defaults api.TableLimits) []string {
	var losses []string
	for i := range tables {
		table := &tables[i]
		nextKeep := change.nextKeep(table, defaults)
		switch {
		case table.History == "":
		case api.ShortensRetention(table.History, change.History):
			losses = append(losses, fmt.Sprintf("the history of table %s shrinks from %s to %s", table.Name, table.History, change.History))
		case nextKeep < table.InForce.Keep:
			keptFor := api.HistoryOf(time.Duration(table.InForce.Keep) * time.Second)
			losses = append(losses, fmt.Sprintf("table %s no longer keeps compacted revisions for %s", table.Name, keptFor))
		}
	}
	return losses
}

// nextKeep returns the seconds for which a table keeps compacted revisions after the change.
func (change HistoryChange) nextKeep(table *api.Table, defaults api.TableLimits) int {
	own := table.Limits
	if change.Table == "" {
		defaults = defaults.Apply(change.Limits)
	} else {
		own = own.Apply(change.Limits)
	}

	if own.KeepsByDefault(defaults) {
		return cmp.Or(change.History, table.History).DefaultKeep()
	}
	return own.Under(defaults).Keep
}
