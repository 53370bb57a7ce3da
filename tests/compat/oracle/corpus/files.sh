# Inputs and outputs of MapReduce.

## inputs
mkdir -p in/sub
printf 'to be or\nnot to be\n1.50 "x"\n' > in/a.txt
printf 'caf\xe9 be\r\n' | gzip -n > in/sub/b.txt.gz
echo hidden > in/.c; echo underscore > in/_d
printf 'id;name\n2;"b;c"\n1;a\n' > table.csv
printf '{"id": 1, "x": [1.10, null]}\n' > rows.jsonl
job() { printf 'def map(x):\n    %s\n' "$2" > "$1.py"; }
job pairs 'yield (str(x), 1), [2.5, None, True]'
job nan 'yield x, [float("nan"), float("-inf")]'
job tabs 'yield x + "\t1", "a\nb"'
job bytes 'yield "k", b"v"'
job raises 'raise ValueError(x)'

## wordcount
tasksprint submit wordcount in --output words

## output formats
for format in text csv jsonl msgpack; do
  for input in table.csv rows.jsonl; do
    tasksprint submit mapreduce pairs.py $input --parts 1 --output-format $format --output ${input%.*}-$format
  done
done

## grep
tasksprint submit mapreduce grep in --set pattern=1.50 --include-hidden --parts 1 --output grep

## sort a table
tasksprint submit mapreduce sort table.csv --output-format csv --parts 1 --output sorted

## programs as mapper and reducer
tasksprint submit mapreduce --mapper 'tr " " "\n"' --reducer 'uniq -c' in/a.txt --parts 1 --output counted

## NaN in JSON Lines
tasksprint submit mapreduce nan.py in/a.txt --parts 1 --output-format jsonl --output nan

## tabs and line breaks in text
tasksprint submit mapreduce tabs.py in/a.txt --parts 1 --output tabs || echo $?

## bytes in CSV
tasksprint submit mapreduce bytes.py in/a.txt --parts 1 --output-format csv --no-output-header --output bytes

## exit codes
tasksprint submit mapreduce raises.py in/a.txt --output raised || echo $?
tasksprint submit wordcount absent || echo $?
