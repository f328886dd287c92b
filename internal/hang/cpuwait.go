package hang

import (
	"os"
	"time"
)

// CPUWait returns how long the threads of this process have waited for a CPU in total.
func CPUWait() time.Duration { return new(linux).sample(os.Getpid()).queued }
