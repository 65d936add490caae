package roll

import "tidal/roll/internal/machine"

// These are the names of the presets. A preset is a ready-made command for DriverExec. The names
// are stored in plans.
const (
	PresetSystemd = "systemd-ssh"
	PresetReboot  = "reboot-ssh"
	PresetPatch   = "patch-ssh"
	PresetFly     = "fly-machines"
)

// flyCommand restarts a machine on Fly. Its host name is ID.vm.APP.internal, so {label} gives the machine's id.
// The token goes through a pipe from the shell's own printf, because other users can read the arguments of a process.
const flyCommand = `printf 'Authorization: Bearer %s\n' "$FLY_API_TOKEN" | curl -fsS --max-time 60 -X POST -H @-` +
	` "${FLY_API_HOSTNAME:-https://api.machines.dev}"/v1/apps/"$FLY_APP_NAME"/machines/{label}/restart`

func commandsByPreset() map[string]string {
	return map[string]string{
		PresetSystemd: machine.RestartUnitCommand,
		PresetReboot:  machine.RebootCommand,
		PresetPatch:   machine.PatchCommand + " && " + machine.RebootCommand,
		PresetFly:     flyCommand,
	}
}

// Preset returns the preset's shell command if command is the name of a preset. Otherwise it
// returns command unchanged.
func Preset(command string) string {
	if text, isPreset := commandsByPreset()[command]; isPreset {
		return text
	}
	return command
}
