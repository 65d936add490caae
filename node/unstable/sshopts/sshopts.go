package sshopts

// Unattended makes ssh run one command to its end, without a question, whatever the user's configuration says.
// IgnoreUnknown serves releases of OpenSSH before 8.7. It takes the place of the user's own list, so it covers every name.
const Unattended = "-o BatchMode=yes -o ConnectTimeout=10 -o IgnoreUnknown=* -o RemoteCommand=none -o SessionType=default " +
	"-o StdinNull=no -o ForkAfterAuthentication=no -o ClearAllForwardings=yes"
