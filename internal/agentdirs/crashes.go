package agentdirs

import "path/filepath"

// Crashes is the directory in which the agent records its unplanned exits.
func (d Dirs) Crashes() string { return filepath.Join(d.Run, "crashes") }

// CrashReport holds the stack trace or the error of the last crash that left one. Only root can read it.
func (d Dirs) CrashReport() string { return filepath.Join(d.Data, "last-crash.log") }
