package idemd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	backlogJobsMax   = 1024
	backlogBytesMax  = 64 << 20
	jobOverheadBytes = 8 << 10 // mostly the stack of the job's goroutine
)

// confirmer repeats COMPLETE and ABORT until the server replies, or until [claim.confirmEnd]. No caller's context reaches it.
type confirmer struct {
	store      Store
	logger     *slog.Logger
	ctx        context.Context // It ends with Close.
	stop       context.CancelFunc
	goroutines sync.WaitGroup
	outageSlot atomic.Pointer[int64] // During an outage, it has the slot of the first command that has failed.

	mu         sync.Mutex
	jobs       map[string][]*job // by key
	unanswered int
	bytes      int
	active     int           // calls and jobs
	becameIdle chan struct{} // nil until Idle waits
	closing    bool
	warned     map[string]time.Time // by message
}

// job is a COMPLETE or an ABORT that needs repeats.
type job struct {
	command
	loggedKey string // It is empty for an HTTP request, whose key no log may have.
	isOwn     bool   // The result is that of this process's work. A resolver's result can be found again.
	deadline  time.Time
	pauses    []time.Duration // the pauses after replies, while a late BEGIN can arrive
	mayReturn bool            // A late BEGIN can create the record again, so the reply 1 is not final.
	onAborted func()          // from the claim

	answered  bool
	confirmed chan struct{} // It gets a value after a final reply 1.
	done      chan struct{} // It is closed when reply and err are set.
	reply     bool
	err       error
}

func newConfirmer(store Store, logger *slog.Logger) *confirmer {
	ctx, stop := context.WithCancel(context.Background())
	return &confirmer{store: store, logger: logger, ctx: ctx, stop: stop, jobs: map[string][]*job{}, warned: map[string]time.Time{}}
}

// confirmEnd returns the end of the repeats that start now.
// A kept record never expires, but the backlog must not grow without end.
func (c *claim) confirmEnd() time.Time {
	if c.keepUnresolved {
		return time.Now().Add(c.retention)
	}
	return c.deadline
}

// complete reports whether the result is stored. After confirmFor it fails, and the repeats continue.
func (c *claim) complete(result string) (bool, error) {
	complete, end := c.command("COMPLETE", result), time.Now().Add(c.confirmFor)
	stored, err := sendForBool(context.Background(), c.confirmer.store, complete.until(end))
	isOwn := c.begins > 0 // A resolver has sent no BEGIN with this token.
	if err == nil || isFinal(err) {
		// The HTTP middleware has its own log line.
		if !stored && isOwn && !c.isHTTP {
			c.confirmer.logDropped(c.key, cmp.Or(err, errRecordGone))
		}
		return stored, err
	}
	j := &job{command: complete, isOwn: isOwn, deadline: c.confirmEnd()}
	if !c.isHTTP {
		j.loggedKey = c.key
	}
	c.confirmer.start(j, err)
	select {
	case <-j.done:
		return j.reply, j.err
	case <-time.After(time.Until(end)):
		return false, fmt.Errorf("COMPLETE did not succeed within %v: %w", c.confirmFor, err)
	}
}

// abort waits only for the first ABORT, and reports whether the server has answered it.
func (c *claim) abort() bool {
	if c.isTakeover {
		return true
	}
	j := c.abortJob()
	reply, err := sendForBool(context.Background(), c.confirmer.store, j.until(time.Now().Add(c.confirmFor)))
	j.noteReply(reply)
	if err != nil || c.unanswered {
		c.confirmer.start(j, err)
	}
	return err == nil
}

func (c *claim) abortJob() *job {
	j := &job{command: c.command("ABORT"), deadline: c.confirmEnd(), onAborted: c.onAborted}
	if c.unanswered {
		j.pauses = []time.Duration{time.Second, 2 * time.Second, 7 * time.Second}
		j.mayReturn = c.begins > 1
	}
	return j
}

func (j *job) noteReply(reply bool) {
	if reply && j.onAborted != nil {
		j.onAborted()
	}
}

var errRecordGone = errors.New("the record has expired, or was deleted, resolved or taken over")

// start repeats j in the background. last is the error of the caller's own try, nil after a reply, or errNotTried.
func (s *confirmer) start(j *job, last error) {
	j.confirmed, j.done = make(chan struct{}, 1), make(chan struct{})
	s.mu.Lock()
	isOpen := s.ctx.Err() == nil
	if isOpen {
		s.jobs[j.key()] = append(s.jobs[j.key()], j)
		s.active++
		s.unanswered++
		s.bytes += j.size()
		s.goroutines.Go(func() {
			defer s.leave()
			reply, err := s.repeat(j, last)
			s.remove(j)
			s.finish(j, reply, err)
		})
	}
	s.mu.Unlock()
	if !isOpen {
		s.finish(j, false, errClosed)
	}
}

var errNotTried = errors.New("not tried")

func (s *confirmer) repeat(j *job, err error) (reply bool, _ error) {
	if err == errNotTried {
		reply, err = s.try(s.ctx, j)
	}
	for tries := 0; ; tries++ {
		left := time.Until(j.deadline)
		if left <= 0 || isFinal(err) || err == nil && len(j.pauses) == 0 {
			return reply, err
		}
		pause := 2 * backoff(tries)
		if err == nil {
			pause, j.pauses = j.pauses[0], j.pauses[1:]
			s.markAnswered(j)
		} else {
			s.warn(j.action()+" failed, and the executor repeats it", err)
		}
		select {
		case <-j.confirmed:
			return true, nil
		case <-s.ctx.Done():
			return false, errClosed
		case <-time.After(min(pause, left)):
		}
		reply, err = s.try(s.ctx, j)
	}
}

// try sends the job's command once. A call with the job's key uses it too.
func (s *confirmer) try(ctx context.Context, j *job) (bool, error) {
	reply, err := sendForBool(ctx, s.store, j.command)
	j.noteReply(reply)
	if reply && !j.mayReturn {
		select {
		case j.confirmed <- struct{}{}:
		default:
		}
	}
	return reply, err
}

// markAnswered stops counting an ABORT that only waits for a late BEGIN. Otherwise calls would fail for 10 s after an outage.
func (s *confirmer) markAnswered(j *job) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !j.answered {
		j.answered = true
		s.unanswered--
	}
}

func (s *confirmer) remove(j *job) {
	s.markAnswered(j)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.bytes -= j.size()
	s.jobs[j.key()] = slices.DeleteFunc(s.jobs[j.key()], func(other *job) bool { return other == j })
	if len(s.jobs[j.key()]) == 0 {
		delete(s.jobs, j.key())
	}
}

// finish logs a failure, because the caller may have stopped waiting.
func (s *confirmer) finish(j *job, reply bool, err error) {
	if j.isOwn && !reply {
		s.logDropped(j.loggedKey, cmp.Or(err, errRecordGone))
	} else if err != nil {
		s.warn(j.action()+" failed, so its record may stay pending", err)
	}
	j.reply, j.err = reply, err
	close(j.done)
}

func (j *job) size() int {
	size := jobOverheadBytes
	for _, word := range j.words {
		size += len(word)
	}
	return size
}

// admit fails while the backlog is full. Otherwise it returns the jobs for key.
func (s *confirmer) admit(key string) ([]*job, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.unanswered >= backlogJobsMax || s.bytes >= backlogBytesMax {
		return nil, errors.New("too many operations wait for the server")
	}
	return slices.Clone(s.jobs[key]), nil
}

func (s *confirmer) hasJob(key string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.jobs[key]) > 0
}

// enter counts a call. While Close waits, running work may still make nested calls.
func (s *confirmer) enter(isNested bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closing && (!isNested || s.active == 0 || s.ctx.Err() != nil) {
		return false
	}
	s.active++
	return true
}

func (s *confirmer) leave() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.active--; s.active == 0 && s.becameIdle != nil {
		close(s.becameIdle)
		s.becameIdle = nil
	}
}

func (s *confirmer) idle(ctx context.Context) error {
	s.mu.Lock()
	if s.active > 0 && s.becameIdle == nil {
		s.becameIdle = make(chan struct{})
	}
	becameIdle := s.becameIdle
	s.mu.Unlock()
	if becameIdle == nil {
		return nil
	}
	select {
	case <-becameIdle:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// runUnlessClosed makes close wait for f.
func (s *confirmer) runUnlessClosed(f func()) {
	s.mu.Lock()
	if s.ctx.Err() != nil {
		s.mu.Unlock()
		return
	}
	s.goroutines.Add(1)
	s.mu.Unlock()
	defer s.goroutines.Done()
	f()
}

func (s *confirmer) close(limit time.Duration) error {
	s.mu.Lock()
	s.closing = true
	s.mu.Unlock()
	ctx, cancel := context.WithTimeout(s.ctx, limit)
	defer cancel()
	_ = s.idle(ctx) // The count below says more.
	s.mu.Lock()
	unfinished := s.active
	s.stop()
	s.mu.Unlock()
	s.goroutines.Wait()
	if unfinished > 0 {
		return fmt.Errorf("idemd: the executor closed with %d unfinished calls and commands; their keys may stay pending", unfinished)
	}
	return nil
}

func (s *confirmer) log() *slog.Logger { return cmp.Or(s.logger, slog.Default()) }

// logDropped writes the only line that names the operation to a person who looks for a second effect.
func (s *confirmer) logDropped(key string, err error) {
	s.log().Error("idemd: the work ran, but its result was dropped; another attempt may have run the work too", "key", key, "error", err)
}

// warn logs each message at most once a minute, because repeats would flood the log.
func (s *confirmer) warn(message string, err error) {
	s.mu.Lock()
	isDue := time.Since(s.warned[message]) > time.Minute
	if isDue {
		s.warned[message] = time.Now()
	}
	s.mu.Unlock()
	if isDue {
		s.log().Warn("idemd: "+message, "error", err)
	}
}
