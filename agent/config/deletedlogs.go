package config

// DeletedLogs limits the logs that a node keeps of deleted pods; see docs/operate/logs.md.
type DeletedLogs struct {
	MaxAge  Duration `json:"maxAge,omitempty" flag:"deleted-logs-max-age" min:"0s" max:"8760h" default:"24h" doc:"How long the node keeps a deleted pod's logs; 0s deletes them with the pod"`
	MaxSize int      `json:"maxSize,omitempty" flag:"deleted-logs-max-size" min:"1" max:"1048576" default:"512" doc:"Maximum disk space for the logs of deleted pods, in megabytes; the oldest are deleted first"`
}
