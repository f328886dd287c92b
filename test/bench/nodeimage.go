package main

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/troupe-sh/troupe/test/lab"
)

const containerStartLimit = 3 * time.Second

// containerStart measures the time from starting a new container of the node's image, with an
// empty volume, until it reports a Ready node.
func containerStart(b *bench) {
	engine := lab.StartEngine(b)
	var took []time.Duration
	for i := range 5 {
		from := time.Now()
		c := engine.Create(lab.ContainerOptions{Hostname: "node", Volume: fmt.Sprint("data", i)})
		c.Start()
		lab.Promptly(b, waitTimeout, "the node is Ready", func() error {
			if !strings.Contains(c.Log(), " is Ready after ") {
				return errors.New("the container has not reported it")
			}
			return nil
		})
		took = append(took, time.Since(from))
		c.Remove()
	}
	b.add(figure{
		what: "container start → Ready node, p50 of 5", ours: formatMedian(took),
		limit: "≤ " + containerStartLimit.String(), missed: percentile(took, 50) > containerStartLimit,
	})
}
