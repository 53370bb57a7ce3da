/* A model of src/tasksprint/paxos/only_voter.py, for one slot of the log after a cluster has grown from one voter.
 *
 * Voter 0 starts alone, and makes the others voters. Its disk may then go back to the time when it was alone. It leads
 * by itself in any ballot, and decides a value of its own, which is allowed to be lost. An election is one step, and so
 * is the refill of an empty disk, which rejoin.pml covers.
 *
 * Property: the voters of the larger table never decide two values, and never that of the old disk.
 *
 * Parameters: BALLOTS. Each of these switches adds a bug:
 *   NO_CHECK       the only voter deals with a peer without asking for its table first
 *   KEEP_JOURNAL   the only voter takes over the newer table, but keeps its journal
 */

#define VOTERS 3
#define OWN_VALUE 255
#define MAX(a, b) (a > b -> a : b)

byte promised[VOTERS], accepted[VOTERS], value[VOTERS];
bool is_alone = true;       /* Whether voter 0 believes that it is the only voter. */
bool has_grown, is_rolled_back;
byte proposal[BALLOTS + 1], acks[BALLOTS + 1];
byte chosen;

#ifdef NO_CHECK
#define TAKES_PART(v) has_grown
#else
#define TAKES_PART(v) (has_grown && (v != 0 || !is_alone))
#endif
#define HIGHER(v, p) (accepted[v] > accepted[p] -> v : p)

active proctype cluster() {
    byte v, p, b;
end:
    do
    :: atomic {
        select(v : 0 .. VOTERS - 1); select(p : 0 .. VOTERS - 1); select(b : 1 .. BALLOTS);
        if
        :: !has_grown -> has_grown = true; is_alone = false
        :: has_grown && !is_rolled_back ->
            is_rolled_back = true; is_alone = true; promised[0] = 0; accepted[0] = 0; value[0] = 0
        :: is_rolled_back && is_alone && b > promised[0] -> /* It may repeat a ballot that it has forgotten. */
            promised[0] = b; accepted[0] = b; value[0] = OWN_VALUE
        :: is_rolled_back && is_alone -> /* A peer's answer shows the larger table. */
            is_alone = false;
#ifndef KEEP_JOURNAL
            promised[0] = MAX(promised[1], promised[2]);
            p = HIGHER(1, 2); accepted[0] = accepted[p]; value[0] = value[p];
            for (b : 1 .. BALLOTS) { acks[b] = acks[b] & ~1 }
#endif
        :: v != p && TAKES_PART(v) && TAKES_PART(p) && !proposal[b] && b > promised[v] && b > promised[p] ->
            promised[v] = b; promised[p] = b;
            proposal[b] = (value[HIGHER(v, p)] -> value[HIGHER(v, p)] : b)
        :: TAKES_PART(v) && proposal[b] && b >= promised[v] ->
            promised[v] = b; accepted[v] = b; value[v] = proposal[b];
            if
            :: acks[b] & ~(1 << v) ->
                assert(proposal[b] != OWN_VALUE && (!chosen || chosen == proposal[b]));
                chosen = proposal[b]
            :: else
            fi;
            acks[b] = acks[b] | 1 << v
        :: true
        fi;
        v = 0; p = 0; b = 0
    }
    od
}
