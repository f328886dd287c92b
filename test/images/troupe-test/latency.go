package main

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"
)

// latency asks a URL 1,000 times, with a millisecond between, and then prints how long
// each took.
func latency(args []string) error {
	if len(args) != 1 {
		return errors.New("give one URL")
	}
	c := http.Client{Timeout: 10 * time.Second}
	var took []any
	for range 1000 {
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
		took = append(took, time.Since(from))
	}
	fmt.Println(took...)
	return nil
}
