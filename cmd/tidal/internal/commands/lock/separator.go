package lock

import "tidal/node/kit/fault"

const usageHint = "usage: tidal lock TABLE NAME -- COMMAND [ARGUMENT...]"

// CheckLineWithoutSeparator refuses a command that does not follow "--", because tidal would take its flags for its own.
func CheckLineWithoutSeparator(arguments []string) error {
	if len(arguments) < 3 {
		return nil // The command names the argument that is missing.
	}
	return fault.WithHint(fault.Usagef("lock: -- is missing before the command %q", arguments[2]), usageHint)
}

// CheckArgumentsBeforeSeparator refuses a line with "--" unless exactly the table and the lock's name precede that.
// Otherwise tidal would run another command than the one that was typed. For example, `tidal lock jobs -- echo rm x`
// would take the lock "echo", and run `rm x`.
func CheckArgumentsBeforeSeparator(arguments []string) error {
	var err error
	switch len(arguments) {
	case 0:
		err = fault.Usagef("lock: the arguments TABLE and NAME are missing before --")
	case 1:
		err = fault.Usagef("lock: argument NAME is missing before --")
	case 2:
		return nil
	default:
		err = fault.Usagef("lock: unexpected argument %q before --", arguments[2])
	}
	return fault.WithHint(err, usageHint)
}
