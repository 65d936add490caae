package remote

import "strings"

// Unattended makes ssh run one command to its end, without a question, whatever the user's configuration says. It also
// ends a connection that has been silent for 40 seconds, as when the machine goes down without closing it.
const Unattended = withoutQuestions + " -o ServerAliveInterval=10 -o ServerAliveCountMax=3"

// IgnoreUnknown serves releases of OpenSSH before 8.7. It takes the place of the user's own list, so it covers every name.
const withoutQuestions = "-o BatchMode=yes -o ConnectTimeout=10 -o IgnoreUnknown=* -o RemoteCommand=none -o SessionType=default " +
	"-o StdinNull=no -o ForkAfterAuthentication=no -o ClearAllForwardings=yes"

// Update replaces the options that releases up to 0.7.0 have written into recipes, which lack the keep-alives.
func Update(command string) string {
	return strings.ReplaceAll(command, withoutQuestions+" -- ", Unattended+" -- ")
}
