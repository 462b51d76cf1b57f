package idemd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	slotCount = 16384
	// After this time without an answer, a search asks the next node too.
	headStart = 100 * time.Millisecond
	// Searches are this far apart, so that an outage does not flood the other nodes.
	searchPause = 50 * time.Millisecond
)

// routes says which primary owns each slot. A cluster has one range.
type routes struct {
	ranges []slotRange
	nodes  []string
}

type slotRange struct {
	first, last int64
	primary     string
}

func (r routes) owner(slot int64) string {
	for _, each := range r.ranges {
		if each.first <= slot && slot <= each.last {
			return each.primary
		}
	}
	return ""
}

// health is what commands have shown about a node since the last search.
type health int

const (
	healthy health = iota
	// A caller has cancelled a command, so a search runs in the background.
	// Otherwise callers with short deadlines would never leave a paused primary.
	doubtful
	broken
)

// search is shared by all callers, and none of them can cancel it.
type search struct {
	done   chan struct{}
	routes routes
	err    error
}

// primary waits for a search only if the slot's node has failed. A dead shard thus does not delay the other shards.
func (s *RedisStore) primary(ctx context.Context, slot int64) (string, error) {
	address, search, err := s.routeOrSearch(slot)
	if search == nil {
		return address, err
	}
	select {
	case <-ctx.Done():
		return "", ctx.Err()
	case <-search.done:
	}
	if address = search.routes.owner(slot); address == "" {
		return "", cmp.Or(search.err, fmt.Errorf("the slot %d has no primary", slot))
	}
	return address, nil
}

func (s *RedisStore) routeOrSearch(slot int64) (string, *search, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	address := s.routes.owner(slot)
	if address != "" && s.health[address] == healthy {
		return address, nil, nil
	}
	if s.ctx.Err() != nil {
		return "", nil, errClosed
	}
	search := s.searchLocked()
	if s.health[address] == doubtful {
		return address, nil, nil
	}
	return "", search, nil
}

// searchLocked returns the running search, or starts one. The store must be open.
func (s *RedisStore) searchLocked() *search {
	if s.search == nil {
		s.search = &search{done: make(chan struct{})}
		nodes, pause := s.candidatesLocked(), searchPause-min(time.Since(s.searchedAt), searchPause)
		s.goroutines.Go(func() {
			sleep(s.ctx, pause)
			s.finishSearch(s.askInTurn(nodes))
		})
	}
	return s.search
}

// shards always searches, because no reply to IDEMSCAN shows that a shard was added or that a primary has become a replica.
func (s *RedisStore) shards(ctx context.Context) (slots []int64, _ error) {
	if !s.hasFailover() {
		return []int64{0}, nil
	}
	search, err := s.startSearch()
	if err != nil {
		return nil, err
	}
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-search.done:
	}
	isListed := map[string]bool{}
	for _, each := range search.routes.ranges {
		if !isListed[each.primary] {
			isListed[each.primary] = true
			slots = append(slots, each.first)
		}
	}
	return slots, search.err
}

func (s *RedisStore) startSearch() (*search, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ctx.Err() != nil {
		return nil, errClosed
	}
	return s.searchLocked(), nil
}

func (s *RedisStore) isOneShard(a, b int64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.routes.owner(a) == s.routes.owner(b)
}

func (s *RedisStore) report(address string, state health) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.health[address] = max(s.health[address], state)
}

// candidatesLocked has a random order, because a node's answer can stay stale.
// Failed nodes come last, because a primary that is cut off still names itself.
func (s *RedisStore) candidatesLocked() []string {
	all := slices.Concat(s.seeds, s.routes.nodes)
	slices.Sort(all)
	all = slices.Compact(all)
	rand.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	slices.SortStableFunc(all, func(a, b string) int { return cmp.Compare(s.health[a], s.health[b]) })
	return all
}

func (s *RedisStore) finishSearch(found routes, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil {
		s.routes = found
		clear(s.health)
		for address, p := range s.pools {
			if !slices.Contains(found.nodes, address) && !slices.Contains(s.seeds, address) {
				p.close()
				delete(s.pools, address)
			}
		}
	} else if failure, ok := errors.AsType[*storeError](err); ok {
		failure.sent = false // The callers' commands were not sent.
	}
	s.search.routes, s.search.err = found, err
	close(s.search.done)
	s.search, s.searchedAt = nil, time.Now()
}

// askInTurn returns the first answer. While a paused node is silent, it asks the nodes again at growing intervals.
func (s *RedisStore) askInTurn(nodes []string) (routes, error) {
	ctx, cancel := context.WithTimeout(s.ctx, s.timeout)
	defer cancel()
	answers := make(chan search)
	next := time.NewTimer(0)
	var failure error
	for asked, failed := 0, 0; failed < max(asked, len(nodes)); {
		select {
		case <-next.C:
			address := nodes[asked%len(nodes)]
			s.goroutines.Go(func() {
				found, err := s.readRoutes(ctx, address)
				select {
				case answers <- search{routes: found, err: err}:
				case <-ctx.Done():
				}
			})
			next.Reset(headStart << (asked / len(nodes)))
			asked++
		case answer := <-answers:
			if answer.err == nil {
				return answer.routes, nil
			}
			// A rejected login or certificate says more than an unreachable node.
			if _, isNetwork := errors.AsType[net.Error](answer.err); failure == nil || !isNetwork {
				failure = answer.err
			}
			if failed++; asked < len(nodes) {
				next.Reset(0)
			}
		case <-ctx.Done():
			return routes{}, cmp.Or(failure, fmt.Errorf("%v named no working primary within %v", s, s.timeout))
		}
	}
	return routes{}, failure
}

func (s *RedisStore) readRoutes(ctx context.Context, address string) (routes, error) {
	if s.sharded {
		return s.readSlots(ctx, address)
	}
	reply, err := s.sendTo(ctx, address, newCommand("SENTINEL", "GET-MASTER-ADDR-BY-NAME", s.clusterName))
	if err != nil {
		return routes{}, err
	}
	if reply == nil {
		return routes{}, fmt.Errorf("%s knows no primary of the cluster %q; unless a failover is running or a pair lacks its replica, check that name", address, s.clusterName)
	}
	primary := net.JoinHostPort(item[string](reply, 0), item[string](reply, 1))
	// The node may still name a paused primary.
	if _, err := s.sendTo(ctx, primary, newCommand("DEPLOYMENT")); err != nil {
		return routes{}, err
	}
	return routes{[]slotRange{{0, slotCount - 1, primary}}, []string{primary}}, nil
}

func (s *RedisStore) readSlots(ctx context.Context, address string) (found routes, _ error) {
	reply, err := s.sendTo(ctx, address, newCommand("CLUSTER", "SLOTS"))
	ranges, _ := reply.([]any)
	if len(ranges) == 0 {
		return found, cmp.Or(err, fmt.Errorf("%s knows no slots", address))
	}
	for _, each := range ranges {
		// A range has its first slot, its last slot, its primary and its replicas.
		for i := 2; item[[]any](each, i) != nil; i++ {
			fields := item[any](each, i)
			node := net.JoinHostPort(item[string](fields, 0), strconv.FormatInt(item[int64](fields, 1), 10))
			found.nodes = append(found.nodes, node)
			if i == 2 {
				found.ranges = append(found.ranges, slotRange{item[int64](each, 0), item[int64](each, 1), node})
			}
		}
	}
	return found, nil
}

// movedTo returns the address in a MOVED reply, or "". The reply may have an IPv6 address without brackets.
func movedTo(err error) string {
	failure, ok := errors.AsType[*storeError](err)
	if !ok || failure.code != "MOVED" {
		return ""
	}
	text := failure.cause.Error()
	space, colon := strings.LastIndexByte(text, ' '), strings.LastIndexByte(text, ':')
	if colon <= space {
		return ""
	}
	return net.JoinHostPort(strings.Trim(text[space+1:colon], "[]"), text[colon+1:])
}

// slotOf computes the CRC-16/XMODEM of the key or its hash tag, as Redis Cluster does.
func slotOf(key string) int64 {
	_, rest, _ := strings.Cut(key, "{")
	if tag, _, ok := strings.Cut(rest, "}"); ok && tag != "" {
		key = tag
	}
	var crc uint16
	for _, b := range []byte(key) {
		crc ^= uint16(b) << 8
		for range 8 {
			crc = crc<<1 ^ (crc>>15)*0x1021
		}
	}
	return int64(crc % slotCount)
}
