package main

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"
)

// latency requests a URL for a given duration, pausing 1 ms between requests. It then prints each request's start
// time and latency in nanoseconds.
func latency(args []string) error {
	if len(args) != 2 {
		return errors.New("give a URL and a duration")
	}
	span, err := time.ParseDuration(args[1])
	if err != nil {
		return err
	}
	c := http.Client{Timeout: 10 * time.Second}
	var took []any
	for end := time.Now().Add(span); time.Now().Before(end); {
		time.Sleep(time.Millisecond)
		from := time.Now()
		r, err := c.Get(args[0])
		if err != nil {
			return err
		}
		_, err = io.Copy(io.Discard, r.Body)
		if err := errors.Join(err, r.Body.Close()); err != nil {
			return err
		}
		took = append(took, from.UnixNano(), time.Since(from).Nanoseconds())
	}
	fmt.Println(took...)
	return nil
}
