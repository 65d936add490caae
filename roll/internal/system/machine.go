package system

import (
	"context"
	"time"

	"tidal/roll/internal/machine"
)

// Machine does what only the machine of a node can. Each call is a login over ssh, so a profile asks only if
// Question.LogsIn is set, and in a handover.
//
// An error means that the answer is unknown, for example because the recipe restarts its nodes without ssh, or because
// sudo permits only that restart. It refuses no stop, and belongs in Effects.Unchecked.
type Machine interface {
	Storage

	ComingVersion(ctx context.Context, programPatterns string, includesUpgrades bool) (string, error)
	FindSwitch(ctx context.Context, wanted machine.Switch) (place string, _ error)
	SuspendPromotion(ctx context.Context, startupPID int, limit time.Duration) error
	ContinuePromotion(ctx context.Context, startupPID int) error
}

// Storage is the part of a Machine that describes the folders of its node.
type Storage interface {
	FoldersOfOpenFiles(ctx context.Context, patterns ...string) ([]string, error)
	FullDisk(ctx context.Context, neededBytes uint64, folders ...string) (description string, _ error)
	IsInMemory(ctx context.Context, folder string) (bool, error)
	SettingThatErases(ctx context.Context, folder string) (setting string, _ error)
}

// Machine returns the machine of a node. It contacts nothing.
func (r *Recipe) Machine(node string) Machine {
	if r.MachineOf == nil {
		return machine.WithoutLogin()
	}
	return r.MachineOf(node)
}
