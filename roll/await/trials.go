package await

import (
	"context"
	"fmt"
	"time"

	"tidal/node/client"
	"tidal/node/kit/poll"
)

// Times of the wait for the trials. Nodes install their binary moments after a roll has ended.
const (
	trialsTimeout = 10 * time.Second
	trialsPoll    = 100 * time.Millisecond
)

// NoTrial waits briefly until no node that answers runs a binary on trial.
func NoTrial(ctx context.Context, cl *client.Client) error {
	return poll.Until(ctx, trialsTimeout, trialsPoll, func(ctx context.Context) error { return CheckNoTrial(ctx, cl) })
}

// CheckNoTrial returns an error if a node runs a binary on trial now.
func CheckNoTrial(ctx context.Context, cl *client.Client) error {
	nodes, err := cl.Nodes(ctx)
	for i := range nodes {
		if nodes[i].OnTrial {
			return fmt.Errorf("node %s is on trial: its next start would run its old binary", nodes[i].Node)
		}
	}
	return err
}
