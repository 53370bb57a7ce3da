"""The read-only web dashboard, and the timelines and reports of jobs.

- `watch` queries the coordinators, and `machines` queries the clients. `scripts` follows the user's local clusters.
  `site` serves the page, its JSON data and the metrics. `access` admits only those who have a token.
- `call_list`, `losses` and `wording` present what the scripts and the leader have reported. Events are never inferred
  from the difference between two polls.
- `timeline` collects the times at which a job's tasks ran, and `stored_cluster` reads the job from the directory of a
  cluster that has ended. `perfetto` exports these times as a trace. `breakdown` analyses them, and `report` shows the
  analysis as HTML.
- `browsers/` is a separate web site. A browser that opens it joins the cluster as a client.

A local cluster ends with its script, which therefore leaves the final state in the cluster's file in `running/`, if a
dashboard has asked for it (`submitter.own_clusters`). The leader names the tasks that a dead client was running
(`view.clients.losses`).

The dashboard polls the cluster at most once a second, however many pages are open. While no page is open, it reads
only the accounts of local scripts. The dashboard cannot modify the cluster, and its page contacts no other host.
"""
