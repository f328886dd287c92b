package container

import "time"

// Healthcheck is an image's HEALTHCHECK. Zero fields select Docker's defaults.
type Healthcheck struct {
	Command           []string
	Interval, Timeout time.Duration
	Retries           int
}
