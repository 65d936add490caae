// Package lock implements `tidal lock`, which runs a command while it holds a lock.
//
// On Unix the command stays in the caller's job, as under flock, so terminals, pipelines and job control treat it as
// any other. A lease must be renewed also while that job is stopped, so there are three processes:
//
//   - The front is the process that the caller has started. It passes signals on, and ends with the command's exit code.
//   - The guard is its child. It takes the lock, starts the command, and then leaves the session. It holds the lock
//     until all of the command's processes have ended, and kills them if the lock is lost or the front is killed. The
//     front resumes a guard that is stopped, and kills the processes of one that has died.
//   - The witness stays in the job, and reports the signals that it gets. The command has got those too, so the front
//     does not pass them on: a second SIGINT makes many programs skip their cleanup.
//
// The helpers have names of their own, so that `pkill tidal` does not take the guard together with the front.
package lock
