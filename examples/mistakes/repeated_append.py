"""A mistake: each call appends to a file, so a call that runs again after a crash adds its line twice.

`tasksprint sim repeated_append.py` finds it. To fix it, return the line from `bill` and write it in the script.
"""

import tasksprint


def bill(customer):
    with open("invoices.txt", "a") as invoices:
        invoices.write(f"customer {customer} owes {10 * customer}\n")


if __name__ == "__main__":
    with tasksprint.Executor() as executor:
        for customer in range(1, 11):
            executor.submit(bill, customer).result()
