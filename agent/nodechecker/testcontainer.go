package nodechecker

import (
	"context"
	"time"

	"github.com/troupe-sh/troupe/api/nodecheck"
)

const (
	// testWait is how long a request waits for the test container. It is below requestTimeout, so that the leader learns
	// of a start that hangs.
	testWait = 15 * time.Second
	// testTimeout lets a slow start finish and be cleaned up.
	testTimeout = 2 * time.Minute
)

// runTest returns the result of the test container. A failure on a host that is starved of CPU is inconclusive.
func (c *Checker) runTest(ctx context.Context) nodecheck.Result {
	if !c.testing.TryLock() { // a former leader's request is still waiting
		return nodecheck.Result{}
	}
	defer c.testing.Unlock()
	if c.testingSince.IsZero() {
		c.testingSince = time.Now()
		c.lastResponse, c.lastCPUWait = time.Now(), c.cpuWait()
	}
	result := c.awaitTest(ctx)
	if result.Outcome == nodecheck.Passed {
		c.testingSince = time.Time{}
	}
	waited := c.cpuWait()
	starved := waited-c.lastCPUWait > time.Since(c.lastResponse)/2
	c.lastResponse, c.lastCPUWait = time.Now(), waited
	if starved && result.Outcome == nodecheck.Failed {
		result.Outcome = nodecheck.Inconclusive
	}
	return result
}

// awaitTest starts a test unless one is pending. The next request gets the result of a slow test.
func (c *Checker) awaitTest(ctx context.Context) nodecheck.Result {
	if c.pendingTest == nil {
		c.pendingTest = c.test.DoChan("", func() (any, error) {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), testTimeout)
			defer cancel()
			return c.TestContainer(ctx), nil
		})
	}
	select {
	case result := <-c.pendingTest:
		c.pendingTest = nil
		return result.Val.(nodecheck.Result)
	case <-time.After(testWait):
		if time.Since(c.testingSince) < testTimeout { // the disk may only be slow
			return nodecheck.Result{}
		}
		return nodecheck.Result{Outcome: nodecheck.Failed, Cause: "the container runtime does not finish the start"}
	case <-ctx.Done():
		return nodecheck.Result{}
	}
}

func (c *Checker) cpuWait() time.Duration {
	if c.CPUWait == nil {
		return 0
	}
	return c.CPUWait()
}
